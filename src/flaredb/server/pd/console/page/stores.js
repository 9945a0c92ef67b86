// The table of stores.

import { ask } from "./data.js";
import { drain, keep } from "./orders.js";
import { byId, duration, element, say, short, showList, size } from "./show.js";

export function showStores(stores) {
  showList(byId("stores").tBodies[0], stores, (store) => store.id, makeRow);
}

function makeRow(first) {
  let store = first;
  const cells = {};
  const cell = (name, className = "number") => (cells[name] = element("td", { className }));
  const cpu = makeMeter();
  const disk = makeMeter();
  const order = element("button", { onclick: () => (store.state === "Offline" ? keep(store) : drain(store)) });
  const row = element(
    "tr",
    {},
    cell("id"),
    cell("address", "spare"),
    cell("condition", ""),
    cell("leaders"),
    cell("regions", "number spare"),
    cell("reads"),
    cell("writes"),
    cell("p99", "number spare"),
    element("td", { className: "number spare" }, cpu),
    cell("memory", "number spare"),
    element("td", { className: "spare" }, disk),
    element("td", { className: "orders" }, element("button", { onclick: () => explain(store.id) }, "Why?"), order),
  );
  row.show = (now) => {
    store = now;
    const rates = store.rates ?? {};
    const texts = {
      id: store.id,
      address: store.zone ? `${store.address} (${store.zone})` : store.address,
      condition: store.condition,
      leaders: store.leaders,
      regions: store.regions,
      reads: short(rates.reads_per_s),
      writes: short(rates.writes_per_s),
      p99: rates.p99_ms ? duration(rates.p99_ms) : "–",
      memory: rates.memory_bytes ? size(rates.memory_bytes) : "–",
    };
    for (const [name, text] of Object.entries(texts)) {
      cells[name].textContent = text;
    }
    cells.condition.className = { Up: "", draining: "warn" }[store.condition] ?? "bad";
    cpu.show(rates.cpu_share ?? null, `${Math.round(100 * rates.cpu_share)} %`, rates.cpu_share > 0.85);
    const free = store.capacity_bytes ? store.available_bytes / store.capacity_bytes : 1;
    disk.show(store.capacity_bytes ? 1 - free : null, `${size(store.available_bytes)} free`, free < 0.2 || !!store.space);
    order.textContent = store.state === "Offline" ? "Keep" : "Drain";
    order.setAttribute("aria-label", `${order.textContent} store ${store.id}`);
  };
  return row;
}

/** A bar that shows a share, with a text beside it. */
function makeMeter() {
  const filled = element("i");
  const text = element("span");
  const meter = element("span", { className: "meter" }, element("b", {}, filled), text);
  meter.show = (share, words, isMuch) => {
    filled.style.width = `${Math.min(100, 100 * (share ?? 0))}%`;
    filled.className = isMuch ? "much" : "";
    text.textContent = share === null ? "–" : words;
  };
  return meter;
}

async function explain(id) {
  try {
    say((await ask(`data/why?store=${id}`)).text);
  } catch (error) {
    say(error.message, true);
  }
}
