// What is said about the regions that are chosen on the map, and the orders that they can get.

import { ask } from "./data.js";
import { lead, move, split } from "./orders.js";
import { byId, count, element, short, showList, size } from "./show.js";

const EXPLAIN_MS = 10_000;
const MARKS = { led: "leader", held: "follower", lagging: "follower that is catching up", down: "not responding" };

let last = []; // the arguments of the last call
let shown = ""; // what the panel shows, so that it is only replaced if that changes
let explained = { region: 0, text: "", at: 0 };

/** Show the rows of the map that are chosen. `stores` have their id, machine and condition, and whether they serve. */
export function showChosen(rows, stores, zoom) {
  last = [rows, stores, zoom];
  const region = distinct(rows).length === 1 && rows[0].regions === 1 ? rows[0].first_id : 0;
  if (region && (explained.region !== region || Date.now() - explained.at > EXPLAIN_MS)) {
    explain(region);
  }
  const state = JSON.stringify([rows.map((row) => ({ ...row, heat: 0 })), stores, explained.text]);
  if (state === shown) {
    return;
  }
  shown = state;
  const title = region ? `Region ${region}` : count(total(rows, "regions"), "region");
  const orders = region ? ordersFor(region, rows[0].replicas, stores) : [];
  if (rows.length > 1 || (rows.length && !region)) {
    orders.push(["Zoom in", zoom]);
  }
  // The buttons are kept, and stand above the facts, so that an update cannot take one from under the pointer.
  const [heading, buttons, , facts] = byId("chosen").children;
  heading.textContent = title;
  heading.hidden = buttons.hidden = !rows.length;
  showList(buttons, orders, ([name]) => name, makeButton);
  facts.replaceChildren(...(rows.length ? describe(rows, region, stores) : introduce()));
}

function makeButton([name]) {
  const button = element("button", {}, name);
  button.show = ([, onclick]) => (button.onclick = onclick);
  return button;
}

/** The rows of one region all have the figures of the whole. */
const distinct = (rows) => rows.filter((row, at) => row.first_id !== rows[at - 1]?.first_id);

const total = (rows, name) => distinct(rows).reduce((sum, row) => sum + row[name], 0);

function introduce() {
  return [
    element("p", {}, "Select a row of the map to see its region, and to move or split it."),
    element("p", {}, "Each column on the right is a store, or a machine with its stores. The colour shows its role in the region:"),
    ...Object.entries(MARKS).map(([name, text]) => element("p", {}, element("i", { className: `key ${name}` }), text)),
  ];
}

function describe(rows, region, stores) {
  const [start, end] = [rows[0].start, rows.at(-1).end];
  const [from, to] = [rows[0].bounds[0], rows.at(-1).bounds[1]];
  const facts = [
    ["From", from || "the lowest key"],
    ["To", to || "the highest key"],
    ["Region size", `${size(total(rows, "size_bytes"))}, ${count(total(rows, "keys"), "row")}`],
    ["Region traffic", `${count(total(rows, "reads_per_s"), "row")} read/s, ${short(total(rows, "writes_per_s"))} written/s`],
  ];
  if (start !== from || end !== to) {
    facts.push(["Selected part", `${start || "the lowest key"} – ${end || "the highest key"}`]);
  }
  for (const store of stores.filter((store) => region && rows[0].replicas[store.id])) {
    const role = store.serves ? ["led", "down", "lagging", "held"].find((name) => rows[0].replicas[store.id][name]) : "down";
    facts.push([`Store ${store.id}`, store.machine ? `${MARKS[role]}, on ${store.machine}` : MARKS[role]]);
  }
  return [
    element("dl", {}, ...facts.flatMap(([name, value]) => [element("dt", {}, name), element("dd", {}, value)])),
    element("p", {}, region ? explained.text : ""),
  ];
}

function ordersFor(region, replicas, stores) {
  const held = stores.filter((store) => replicas[store.id]);
  const leader = held.find((store) => replicas[store.id].led);
  const targets = stores.filter((store) => store.condition === "Up");
  const orders = [["Split", () => split(region)]];
  if (leader && held.length > 1) {
    orders.push(["Move leader", () => lead(region, held, leader)]);
  }
  if (targets.some((store) => !held.includes(store))) {
    orders.push(["Move replica", () => move(region, held, leader, targets)]);
  }
  return orders;
}

async function explain(region) {
  explained = { region, text: explained.region === region ? explained.text : "…", at: Date.now() };
  const text = await ask(`data/why?region=${region}`).then((answer) => answer.text, (error) => error.message);
  if (explained.region === region) {
    explained.text = text;
    showChosen(...last);
  }
}
