// Elements and numbers. Everything from the cluster becomes text, never HTML.

/** Make an element. Properties such as className and onclick are set; the rest are its children, as nodes or texts. */
export function element(tag, properties = {}, ...children) {
  const made = Object.assign(document.createElement(tag), properties);
  made.append(...children);
  return made;
}

export const byId = (id) => document.getElementById(id);

/**
 * Show a list without replacing what is already there, so that the keyboard's focus and a click under way are not lost.
 * `make` makes a child for an item; its `show` method is called with each new version of the item.
 */
export function showList(parent, items, keyOf, make) {
  const known = parent.childrenByKey ?? new Map();
  const shown = new Map();
  for (const item of items) {
    const key = keyOf(item);
    const child = known.get(key) ?? make(item);
    child.show?.(item);
    shown.set(key, child);
  }
  const wanted = new Set(shown.values());
  [...parent.children].filter((child) => !wanted.has(child)).forEach((child) => child.remove());
  [...wanted].forEach((child, at) => child === parent.children[at] || parent.insertBefore(child, parent.children[at] ?? null));
  parent.childrenByKey = shown;
}

/** Three digits and a letter, such as 14.6K. */
export function short(number) {
  if (number === null || number === undefined) {
    return "–";
  }
  let rest = number;
  for (const letter of ["", "K", "M", "G"]) {
    if (rest < 999.5) {
      return (rest < 10 && rest % 1 ? rest.toFixed(1) : Math.round(rest).toString()) + letter;
    }
    rest /= 1000;
  }
  return `${Math.round(rest)}T`;
}

/** A size, such as 1.2 GiB. */
export function size(bytes) {
  let rest = bytes;
  for (const unit of ["B", "KiB", "MiB", "GiB", "TiB"]) {
    if (rest < 999.5) {
      return `${rest < 10 && rest % 1 ? rest.toFixed(1) : Math.round(rest)} ${unit}`;
    }
    rest /= 1024;
  }
  return `${Math.round(rest)} PiB`;
}

/** A dash stands for one that is not known. */
export const duration = (ms) => (ms > 999.5 ? `${(ms / 1000).toFixed(1)} s` : ms === undefined ? "–" : `${short(ms)} ms`);

export const count = (number, noun) => `${short(number)} ${noun}${number === 1 ? "" : "s"}`;

export const clock = (unix_s) =>
  new Date(unix_s * 1000).toLocaleTimeString([], { hour: "2-digit", minute: "2-digit", hour12: false });

/** Say something in the corner for a while. */
export function say(text, isError = false) {
  const said = byId("said");
  said.textContent = text;
  said.className = isError ? "bad" : "";
  said.hidden = false;
  clearTimeout(said.timer);
  said.timer = setTimeout(() => (said.hidden = true), isError ? 15_000 : 6_000);
}
