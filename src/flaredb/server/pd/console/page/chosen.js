// What is said about the regions that are chosen on the map, and the orders that they can get.

import { ask } from "./data.js";
import { lead, move, split } from "./orders.js";
import { byId, count, element, short, size } from "./show.js";

const EXPLAIN_MS = 10_000;
const MARKS = { led: "leader", held: "follower", lagging: "follower that is catching up", down: "not responding" };

let last = []; // the arguments of the last call
let shown = ""; // what the panel shows, so that it is only replaced if that changes
let explained = { region: 0, text: "", at: 0 };

/** Show the rows of the map that are chosen. `targets` are the stores that can take replicas. */
export function showChosen(rows, targets, zoom) {
  last = [rows, targets, zoom];
  const region = distinct(rows).length === 1 && rows[0].regions === 1 ? rows[0].first_id : 0;
  if (region && (explained.region !== region || Date.now() - explained.at > EXPLAIN_MS)) {
    explain(region);
  }
  const state = JSON.stringify([rows.map((row) => ({ ...row, heat: 0 })), targets, explained.text]);
  if (state === shown) {
    return;
  }
  shown = state;
  const panel = byId("chosen");
  const focused = [...panel.querySelectorAll("button")].indexOf(document.activeElement);
  panel.replaceChildren(...(rows.length ? describe(rows, region) : introduce()), element("p", { className: "buttons" }));
  panel.lastChild.append(...(region ? ordersFor(region, rows[0].replicas, targets) : []));
  if (rows.length > 1 || (rows.length && !region)) {
    panel.lastChild.append(element("button", { onclick: zoom }, "Zoom in"));
  }
  panel.querySelectorAll("button")[focused]?.focus();
}

/** The rows of one region all have the figures of the whole. */
const distinct = (rows) => rows.filter((row, at) => row.first_id !== rows[at - 1]?.first_id);

function introduce() {
  return [
    element("p", {}, "Select a row of the map to see its region, and to move or split it."),
    element("p", {}, "Each column on the right is a store. Its colour shows the store's role in the region:"),
    ...Object.entries(MARKS).map(([name, text]) => element("p", {}, element("i", { className: `key ${name}` }), text)),
  ];
}

function describe(rows, region) {
  const sum = (name) => distinct(rows).reduce((total, row) => total + row[name], 0);
  const facts = [
    ["From", rows[0].start || "the lowest key"],
    ["To", rows[rows.length - 1].end || "the highest key"],
    ["Region size", `${size(sum("size_bytes"))}, ${count(sum("keys"), "row")}`],
    ["Region traffic", `${short(sum("reads_per_s"))} rows read/s, ${short(sum("writes_per_s"))} written/s`],
  ];
  return [
    element("h3", {}, region ? `Region ${region}` : count(sum("regions"), "region")),
    element("dl", {}, ...facts.flatMap(([name, value]) => [element("dt", {}, name), element("dd", {}, value)])),
    element("p", {}, region ? explained.text : ""),
  ];
}

function ordersFor(region, replicas, targets) {
  const held = Object.keys(replicas).map(Number);
  const leader = held.find((store) => replicas[store].led);
  const orders = [["Split", () => split(region)]];
  if (leader && held.length > 1) {
    orders.push(["Move leader", () => lead(region, held, leader)]);
  }
  if (targets.some((store) => !held.includes(store))) {
    orders.push(["Move replica", () => move(region, held, leader, targets)]);
  }
  return orders.map(([name, onclick]) => element("button", { onclick }, name));
}

async function explain(region) {
  explained = { region, text: explained.region === region ? explained.text : "…", at: Date.now() };
  const text = await ask(`data/why?region=${region}`).then((answer) => answer.text, (error) => error.message);
  if (explained.region === region) {
    explained.text = text;
    showChosen(...last);
  }
}
