// The data browser. The address after "#" holds all of its state; browsers send that part to no server.
// Keys and values arrive as finished text, so nothing here decodes or parses them.

import { askIfItAnswers, browse } from "./data.js";
import { byId, element, showList, size } from "./show.js";

const part = (id, selector) => byId(id).querySelector(selector);
const state = (url = location) => Object.fromEntries(new URLSearchParams(url.hash.slice(1)));
const number = (amount) => amount.toLocaleString("en");
const keys = (amount) => `${number(amount)} key${amount === 1 ? "" : "s"}`;

const PREFIXES_MAX = 100;
const RIGHT_TO_LEFT = /((?:[\u0590-\u08ff\ufb1d-\ufdff\ufe70-\ufefc\u{10800}-\u{10fff}\u{1e800}-\u{1efff}] ?)+(?<! ))/u;

/** Nodes for a text. Hebrew or Arabic words are isolated, or they would change places with the digits after them. */
const inOrder = (text) => text.split(RIGHT_TO_LEFT).map((run, at) => (at % 2 ? element("bdi", {}, run) : run));

/** The address of the present view with some changes. Empty fields are left out. */
function address(changes, from = state()) {
  return `#${new URLSearchParams(Object.entries({ ...from, ...changes }).filter(([, value]) => value))}`;
}

const addressOfPrefix = (prefix, raw = state().raw) => address({ raw, prefix }, {});

/** Let a link change some fields of the view as it is when the link is used. Without `changes` it is disabled. */
function lead(link, changes) {
  link.changes = changes;
  if (changes) {
    link.href = address(changes);
  } else {
    link.removeAttribute("href");
  }
  return link;
}

function showPager(id, targets) {
  const links = [...part(id, ".pager").children];
  const focused = links.indexOf(document.activeElement);
  links.forEach((link, at) => lead(link, targets[at] || null));
  part(id, ".pager").hidden = !targets.some(Boolean);
  if (focused >= 0 && !targets[focused]) {
    (links.find((link) => link.changes) ?? part(id, "h2")).focus();
  }
}

function showRows(id, rows) {
  const hadFocus = part(id, "tbody").contains(document.activeElement);
  part(id, "tbody").replaceChildren(...rows);
  part(id, "table").hidden = !rows.length;
  if (hadFocus) {
    part(id, "h2").focus();
  }
}

function press(id, value) {
  for (const button of byId(id).children) {
    button.setAttribute("aria-pressed", button.value === value);
  }
}

function timeLeft(seconds) {
  const [length, unit] = [[86_400, "days"], [3_600, "h"], [60, "min"]].find(([each]) => seconds >= 2 * each) ?? [1, "s"];
  return `${number(Math.max(0, Math.round(seconds / length)))} ${unit}`;
}

/** A request that finds no majority ends with a deadline's message, which names whichever store was asked last. */
async function withCause(error) {
  const health = error.status === 503 && (await askIfItAnswers("data/overview"));
  return Object.assign(error, health?.verdict === "unavailable" && { message: health.sentence });
}

function showProblem(id, error) {
  byId(id).problem = error;
  const problem = byId("keys").problem ?? byId("sizes").problem;
  byId("problem").hidden = !problem;
  part("problem", "span").textContent = problem?.message;
  part("problem", "a").hidden = problem?.status !== 503;
  document.querySelector(".panes").hidden = Boolean(byId("keys").problem);
}

/** Make a function that fills a part of the page. It has one request under way at most, and shows only the newest. */
function loader(id, show, clear) {
  let wanted = "null";
  let isLoading = false;
  return async (request, again = false) => {
    if (JSON.stringify(request) === wanted && !again) {
      return;
    }
    wanted = JSON.stringify(request);
    if (isLoading) {
      return;
    }
    isLoading = true;
    byId(id).setAttribute("aria-busy", true);
    showProblem(id, null);
    let asked, answer;
    do {
      asked = wanted;
      answer = asked === "null" ? null : await browse(asked).catch(withCause);
    } while (asked !== wanted);
    isLoading = false;
    byId(id).setAttribute("aria-busy", false);
    showProblem(id, answer instanceof Error ? answer : null);
    part(id, ".note").replaceChildren();
    if (answer === null || answer instanceof Error) {
      clear(answer?.message ?? "");
    } else {
      show(answer);
    }
  };
}

function showKeys({ rows, earlier, later, other_kind_has_keys, table, problem }) {
  const { prefix, raw } = state();
  showLookup(table);
  const heading = (text, className = "") => element("th", { className }, ...inOrder(text));
  const headings = table
    ? [...table.columns, ...(table.version > 1 ? ["Version"] : [])].map((name) => heading(name))
    : [heading("Key"), heading("Value"), heading("Size", "number spare")];
  part("keys", "thead tr").replaceChildren(...headings, heading("Expires in", "number"));
  part("keys", "h2").replaceChildren(...inOrder(table ? `Table ${table.name}` : "Keys"));
  byId("keys").classList.toggle("of-table", Boolean(table));
  showRows("keys", rows.map((row, at) => (table ? tableRow(row, table.rows[at], table) : keyRow(row))));
  const page = (after, backward) => ({ after, backward });
  showPager("keys", [
    (earlier || (later && !rows.length)) && page(),
    earlier && rows.length && page(rows[0].entry ?? rows[0].name, "1"),
    later && rows.length && page(rows.at(-1).entry ?? rows.at(-1).name),
    later && page("", "1"),
  ]);
  const note = part("keys", ".note");
  if (table && !rows.length) {
    const isWhole = byId("all-rows").hidden;
    const none = earlier || later ? "There are no more rows." : isWhole ? "The table is empty." : "No row matches.";
    note.append(problem ?? none, wantedValues().includes("") ? " Fill in the fields from the first one on." : "");
  } else if (!rows.length) {
    const none = prefix ? "No key starts with this prefix." : raw ? "There is no raw data." : "The database is empty.";
    note.append(earlier || later ? "There are no more keys." : none);
  }
  if (table?.rows.some((row) => row && row.version < table.version)) {
    note.append("Rows of an older version are shown as they are stored. The application upgrades them when it reads them. ");
  }
  if (table?.has_more_columns) {
    note.append("Open a row to see its other fields.");
  }
  if (other_kind_has_keys) {
    const text = raw ? "The database has keys here." : "There is raw data here.";
    note.append(" ", element("a", { href: addressOfPrefix(prefix, raw ? "" : "1") }, text));
  }
}

/** The values to find in a table. The address has them as v0, v1 and so on, and leaves empty ones out. */
function wantedValues(view = state()) {
  const places = Object.keys(view).filter((name) => /^v\d\d?$/.test(name)).map((name) => Number(name.slice(1)));
  return Array.from({ length: Math.max(-1, ...places) + 1 }, (_, at) => view[`v${at}`] ?? "");
}

/** Show the form that finds rows by the table's key or by one of its indexes. */
function showLookup(table) {
  Object.assign(byId("lookup"), { table, hidden: !table });
  showPrefix();
  if (!table) {
    return;
  }
  const values = wantedValues();
  const { index, fields } = table.lookups.find((each) => each.index === state().index) ?? table.lookups[0];
  byId("index").replaceChildren(...table.lookups.map((each) => element("option", { value: each.index }, each.label)));
  byId("index").value = index;
  const input = (field) => element("input", { className: "data", placeholder: field.type, autocomplete: "off", autocapitalize: "off", spellcheck: false });
  showList(byId("fields"), fields, JSON.stringify, (field) => element("label", {}, field.name, " ", input(field)));
  byId("fields").querySelectorAll("input").forEach((each, at) => (each.value = values[at] ?? ""));
  const isWhole = state().prefix === table.prefix && !state().index && !values.length;
  Object.assign(byId("all-rows"), { href: addressOfPrefix(table.prefix), hidden: isWhole });
}

function findRows(values) {
  const named = Object.fromEntries(values.map((value, at) => [`v${at}`, value]));
  go(address({ prefix: byId("lookup").table.prefix, index: byId("index").value, ...named }, {}));
}

/** A table has its name in the heading, so the search field keeps the prefix of its view. The size is of all rows. */
function showPrefix() {
  const [{ prefix = "" }, { table }] = [state(), byId("lookup")];
  const text = prefix === table?.prefix ? table.view : prefix;
  if (document.activeElement !== byId("prefix") || text !== byId("prefix").defaultValue) {
    Object.assign(byId("prefix"), { value: text, defaultValue: text });
  }
  byId("sizes").hidden = Boolean(table && wantedValues().length);
}

function keyRow(row) {
  const isRead = "value" in row;
  return element(
    "tr",
    {},
    element("td", { className: "data" }, lead(element("a", {}, ...inOrder(row.label)), { key: row.name })),
    element("td", { className: isRead ? "data" : "dim" }, ...inOrder(row.value ?? "open the key to see its value")),
    element("td", { className: "number spare" }, isRead ? size(row.size) : ""),
    expiryCell(row),
  );
}

function expiryCell({ ttl_s }) {
  const text = ttl_s === undefined ? "" : ttl_s === null ? "never" : timeLeft(ttl_s);
  return element("td", { className: ttl_s === null ? "number dim" : "number" }, text);
}

/** A row of a table. Its first cell opens the stored value. Without `record`, it was not read or is not a row. */
function tableRow(row, record, table) {
  const [first, ...others] = record?.cells ?? [];
  const cells = others.map((text) => element("td", { className: text === null ? "dim" : "data" }, ...inOrder(text ?? "null")));
  if (!record) {
    const colSpan = table.columns.length - (table.version > 1 ? 0 : 1);
    cells.push(...(colSpan ? [element("td", { className: "dim", colSpan }, "open the key to see its value")] : []));
  } else if (table.version > 1) {
    cells.push(element("td", {}, record.version < table.version ? element("mark", {}, `${record.version} (older)`) : `${record.version}`));
  }
  const link = lead(element("a", {}, ...inOrder(first || row.label)), { key: row.name });
  return element("tr", {}, element("td", { className: "data" }, link), ...cells, expiryCell(row));
}

function showTables({ rows, later }) {
  showList(part("tables", ".links"), rows, (row) => row.name, (row) => {
    const link = element("a", { href: addressOfPrefix(row.name, "") }, ...inOrder(row.label));
    return Object.assign(link, { show: () => link.setAttribute("aria-current", row.name === state().prefix) });
  });
  part("tables", ".note").textContent = later ? "flaredb table list shows the others." : "";
  byId("tables").hidden = !rows.length;
}

let measured = {}; // the prefixes below one, which arrive in the order of their keys, and how many are wanted

function measure(wanted) {
  const { raw, prefix } = state();
  measured.wanted = wanted;
  loadSizes({ show: "prefixes", raw: Boolean(raw), prefix, after: measured.rows.at(-1)?.name }, true);
}

function showTotal(total) {
  const isEstimate = "size" in total;
  const counted = total.has_more ? `More than ${keys(total.keys)}.` : `${keys(total.keys)}.`;
  byId("total").textContent = isEstimate ? `About ${keys(total.keys)}, ${size(total.size)}.` : counted;
  byId("count").ofSize = isEstimate ? `, about ${size(total.size)}` : "";
  byId("count").hidden = !total.keys || !(isEstimate || total.has_more);
}

function showSizes({ total, rows, later }) {
  if (total) {
    showTotal((measured.total = total));
  }
  const found = measured.rows.push(...rows);
  const largest = measured.rows.toSorted((one, other) => (other.size ?? other.keys) - (one.size ?? one.keys));
  showRows("sizes", largest.slice(0, PREFIXES_MAX).map((row) => sizeRow(row, measured.total)));
  byId("partial").hidden = !later && found <= PREFIXES_MAX;
  part("partial", "span").textContent = `These are the largest of ${later ? "the first" : "all"} ${number(found)} prefixes.`;
  byId("more").hidden = !later || found < measured.wanted;
  if (found) {
    part("sizes", ".note").textContent = "size" in measured.total
      ? "Estimated from a sample. Sizes are those of keys and values, before compression."
      : "There is no size estimate for this data, so only keys are counted.";
  }
  if (later && found < measured.wanted) {
    measure(measured.wanted);
  }
}

function sizeRow(row, total) {
  const share = element("i");
  share.style.width = `${Math.min(100, (100 * row.size) / (total.size || 1))}%`;
  const meter = element("span", { className: "meter" }, element("span", {}, size(row.size)), element("b", {}, share));
  return element(
    "tr",
    {},
    element("td", { className: "data" }, element("a", { href: addressOfPrefix(row.name) }, ...inOrder(row.label))),
    element("td", { className: "number" }, `${row.has_more ? "over " : ""}${number(row.keys)}`),
    element("td", { className: "number" }, "size" in row ? meter : "–"),
  );
}

async function count() {
  const { raw, prefix } = state();
  const asked = addressOfPrefix(prefix);
  if (byId("count").isCounting) {
    return;
  }
  byId("count").isCounting = true;
  byId("total").textContent = "Counting …";
  const said = await browse(JSON.stringify({ show: "count", raw: Boolean(raw), prefix })).then(
    (answer) => `Exactly ${keys(answer.keys)}${byId("count").ofSize}.`,
    (error) => `Not counted: ${error.message}.`,
  );
  byId("count").isCounting = false;
  if (asked === addressOfPrefix(state().prefix)) {
    byId("total").textContent = said;
  }
}

function showValue(value) {
  if (!value.pieces) {
    clearValue("This key has no value. It may have been deleted, or have expired.");
    byId("value-key").replaceChildren(...inOrder(value.key));
    return;
  }
  byId("value-key").replaceChildren(...inOrder(value.key));
  const facts = [
    value.size < 1000 ? size(value.size) : `${size(value.size)} (${number(value.size)} bytes)`,
    value.ttl_s === null ? "never expires" : `expires in ${timeLeft(value.ttl_s)}`,
    value.parts > 1 && `part ${value.part + 1} of ${value.parts}`,
  ];
  byId("value-facts").textContent = facts.filter(Boolean).join(" · ");
  press("form", value.form);
  const [hasEarlier, hasLater] = [value.part > 0, value.part + 1 < value.parts];
  const targets = [hasEarlier && 0, hasEarlier && value.part - 1, hasLater && value.part + 1, hasLater && value.parts - 1];
  showPager("value", targets.map((target) => target !== false && { part: target }));
  const escapes = value.pieces.length > 1 ? "Highlighted escapes stand for invisible characters, or bytes that are not UTF-8." : "";
  part("value", ".note").textContent = `${value.note} ${escapes}`.trim();
  const text = part("value", "pre");
  text.replaceChildren(...value.pieces.flatMap((piece, at) => (at % 2 ? element("mark", {}, piece) : inOrder(piece))));
  text.classList.toggle("hex", value.form === "hex");
  text.scrollTo(0, 0);
}

function clearValue(note) {
  byId("value-key").textContent = "Value";
  byId("value-facts").textContent = "";
  part("value", ".note").textContent = note;
  part("value", "pre").replaceChildren();
  showPager("value", []);
}

const loadKeys = loader("keys", showKeys, () => showRows("keys", []));
const loadTables = loader("tables", showTables, () => showTables({ rows: [] }));
const loadValue = loader("value", showValue, clearValue);
const loadSizes = loader("sizes", showSizes, () => {
  measured.rows = [];
  showSizes({ total: { keys: 0 }, rows: [] });
  byId("total").textContent = "";
});

function show(again = false) {
  const view = state();
  const [raw, prefix] = [Boolean(view.raw), view.prefix ?? ""];
  press("kind", raw ? "1" : "");
  showPrefix();
  Object.assign(byId("all"), { href: addressOfPrefix(""), hidden: !prefix });
  for (const link of document.querySelectorAll("a[href]")) {
    if (link.changes) {
      lead(link, link.changes);
    }
  }
  loadKeys({ show: "keys", raw, prefix, index: view.index, values: wantedValues(), after: view.after, backward: Boolean(view.backward) }, again);
  loadTables(raw ? null : { show: "tables", prefix }, again);
  if (again || measured.address !== addressOfPrefix(prefix)) {
    measured = { address: addressOfPrefix(prefix), rows: [] };
    measure(PREFIXES_MAX);
  }
  loadValue(view.key ? { show: "value", raw, key: view.key, form: view.form, part: Number(view.part) || 0 } : null);
  if (!view.key) {
    byId("value").close();
  } else if (!byId("value").open) {
    byId("value").showModal();
  }
}

/** Go to an address, and load the data again even if it is the present one. */
function go(hash) {
  if (hash !== address({})) {
    history.pushState(null, "", hash);
  }
  show(true);
}

byId("search").onsubmit = (event) => {
  event.preventDefault();
  go(addressOfPrefix(byId("prefix").value));
};
for (const button of byId("kind").children) {
  button.onclick = () => go(addressOfPrefix(state().prefix, button.value));
}
for (const button of byId("form").children) {
  button.onclick = () => location.replace(address({ form: button.value, part: "" }));
}
for (const link of part("value", ".pager").children) {
  link.onclick = (event) => {
    event.preventDefault();
    location.replace(address(link.changes));
  };
}
byId("index").onchange = () => findRows([]);
byId("lookup").onsubmit = (event) => {
  event.preventDefault();
  findRows([...byId("fields").querySelectorAll("input")].map((input) => input.value));
};
byId("count").onclick = count;
byId("more").onclick = () => measure(10 * measured.rows.length);
byId("close").onclick = () => byId("value").close();
// An open value is one entry of the history, which closing takes back.
byId("value").onclose = () => {
  if (!state().key || byId("value").open) {
    return;
  }
  const list = address({ key: "", form: "", part: "" });
  if (list === byId("value").openedFrom) {
    history.back();
  } else {
    history.replaceState(null, "", list);
    show();
  }
};
if (!location.href.includes("#")) {
  // The list of all keys would begin with the entries of a table's indexes.
  const tables = await browse(JSON.stringify({ show: "tables" })).catch(() => null);
  if (tables?.rows.length && !location.href.includes("#")) {
    history.replaceState(null, "", addressOfPrefix(tables.rows[0].name));
  }
}
addEventListener("hashchange", ({ oldURL }) => {
  if (!byId("value").open) {
    byId("value").openedFrom = address({}, state(new URL(oldURL)));
  }
  show();
});
show();
