// The table of stores, grouped by machine.

import { ask } from "./data.js";
import { drain, keep } from "./orders.js";
import { byId, count, duration, element, say, short, showList, size } from "./show.js";

export const STORES_LISTED_MAX = 12;

const opened = new Map(); // by the machine's name: whether the viewer wants to see all its stores
let last = []; // the arguments of the last call

/** The machines with their stores; none if each has one store, a single one has a few, or PD is too old to tell. */
export function machinesOf({ stores, machines = [] }) {
  const isGrouped = machines.length < stores.length && (machines.length > 1 || stores.length > STORES_LISTED_MAX);
  const storesOf = (machine) => stores.filter((store) => store.machine === machine.name);
  return isGrouped ? machines.map((machine) => ({ ...machine, stores: storesOf(machine) })) : [];
}

/** A closed machine still shows the stores that stand out. */
export function showStores(stores, machines) {
  last = [stores, machines];
  const rows = machines.flatMap((machine) => {
    const isOpen = opened.get(machine.name) ?? stores.length <= STORES_LISTED_MAX;
    return [{ ...machine, isOpen }, ...machine.stores.filter((store) => isOpen || machine.outlier_ids.includes(store.id))];
  });
  const focused = document.activeElement;
  byId("stores-title").textContent = rows.length ? "Machines and stores" : "Stores";
  showList(byId("stores").tBodies[0], rows.length ? rows : stores, (row) => row.id ?? row.name, makeRow);
  focused?.focus({ preventScroll: true });
}

function toggle(machine) {
  opened.set(machine.name, !machine.isOpen);
  showStores(...last);
}

/** The row of a store or of a machine. */
function makeRow(first) {
  const isMachine = "stores" in first;
  let store = first;
  const cells = {};
  const cell = (name, className = "number") => (cells[name] = element("td", { className }));
  const cpu = makeMeter();
  const disk = makeMeter();
  const order = element("button", { onclick: () => (store.state === "Offline" ? keep(store) : drain(store)) });
  const why = element("button", { onclick: () => explain(store.id) }, "Why?");
  const opener = isMachine && element("button", { title: first.name, onclick: () => toggle(store) }, element("bdi", {}, first.name));
  const row = element(
    "tr",
    { className: isMachine ? "machine" : "" },
    isMachine ? element("td", {}, opener) : element("td", { className: "number" }, String(first.id)),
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
    element("td", { className: "orders" }, ...(isMachine ? [] : [why, order])),
  );
  row.show = (now) => {
    store = now;
    const rates = store.rates ?? {};
    const address = store.zone ? `${store.address} (${store.zone})` : store.address;
    const texts = {
      address: isMachine ? count(store.stores.length, "store") : address,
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
    cells.condition.append(element("small", {}, isMachine ? "" : address)); // for phones, which lack that column
    cells.condition.className = { Up: "", draining: "warn" }[store.condition] ?? "bad";
    cpu.show(rates.cpu_share ?? null, `${Math.round(100 * rates.cpu_share)} %`, rates.cpu_share > 0.85);
    const free = store.capacity_bytes ? store.available_bytes / store.capacity_bytes : 1;
    disk.show(store.capacity_bytes ? 1 - free : null, `${size(store.available_bytes)} free`, free < 0.2 || !!store.space);
    if (isMachine) {
      opener.setAttribute("aria-expanded", store.isOpen);
      return;
    }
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
