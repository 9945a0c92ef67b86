// The map of the key space. From top to bottom are the regions in the order of their keys; each has its traffic over
// time, and marks for the stores with its replicas. If there are many regions, a row has several neighbours;
// if there are few, a region has several rows.

import { showChosen } from "./chosen.js";
import { ask, askIfItAnswers } from "./data.js";
import { CHARACTER_PIXELS, drawHeads, drawHeat, drawLabels, drawRegions, drawReplicas, drawTimes } from "./draw.js";
import { byId, clock, count, say, size } from "./show.js";
import { STORES_LISTED_MAX } from "./stores.js";

const LOOK_MS = 4_000;
const LOOK_AT_MOVES_MS = 1_000;
const HEIGHT_MAX = 480;
const ROW_PIXELS_MAX = 24;
const STORE_PIXELS_MIN = 22;
const STORE_PIXELS_MAX = 90;
const UNITS = {
  keys_read: (rate) => `${count(rate, "row")} read/s`,
  keys_written: (rate) => `${count(rate, "row")} written/s`,
  bytes_read: (rate) => `${size(rate)} read/s`,
  bytes_written: (rate) => `${size(rate)} written/s`,
};
const WHOLE = { start: "", end: "", until: "", minutes: "", measure: "keys_read" };
const FORMS = { start: /^([\da-f]{2})*$/, end: /^([\da-f]{2})*$/, until: /^\d+$/, minutes: /^\d+$/, measure: /^(keys|bytes)_(read|written)$/ };

const map = byId("map");
const heat = byId("heat");

let view = viewOfAddress();
let stores = [];
let places = []; // the columns of replicas: a store or a machine, with the ids of its stores
let rows = [];
let found = {}; // the last answer
let rowPixels = ROW_PIXELS_MAX;
let chosen = null; // first and last row, and first and last column or null
let pressed = null; // where a choice by the pointer began
let column = Infinity; // of the rate that is read by the keyboard
let wanted = null; // the start of a region that is to be chosen once it is shown
let isMoving = false;

// ---------------------------------------------------------------- data

export function startSpace() {
  bind();
  load();
}

/** Show these stores as columns, or their machines if they are many. While regions move, look more often. */
export function setStores(all, machines, moves) {
  isMoving = moves > 0;
  const before = JSON.stringify(stores);
  const ordered = machines.length ? machines.flatMap((machine) => machine.stores) : all;
  stores = ordered.map(({ id, machine, condition, serves }) => ({ id, machine, condition, serves }));
  places =
    machines.length > 1 && all.length > STORES_LISTED_MAX
      ? machines.map(({ name, store_ids }) => ({ name, title: `Machine ${name}`, ids: store_ids }))
      : stores.map(({ id }) => ({ name: String(id), title: `Store ${id}`, ids: [id] }));
  if (JSON.stringify(stores) !== before) {
    draw();
    showRows();
  }
}

let timer = 0;
let newest = 0;

async function load() {
  clearTimeout(timer);
  const asked = ++newest;
  const began = performance.now();
  const answer = await askIfItAnswers(`data/keys?${new URLSearchParams(view)}`);
  if (asked !== newest) {
    return; // another view was chosen meanwhile, and is looked at now
  }
  if (answer) {
    take(answer);
  }
  const pause = document.hidden ? LOOK_MS * 5 : isMoving ? LOOK_AT_MOVES_MS : LOOK_MS;
  // A large cluster takes PD some work: that must stay a small part of its time.
  timer = setTimeout(load, Math.max(pause, 10 * (performance.now() - began)));
}

function take(answer) {
  const ends = chosen?.rows.map((at) => rows[at].start_hex);
  found = answer;
  rows = answer.rows;
  if (chosen) {
    // Regions may have split or merged meanwhile.
    chosen.rows = ends.map((start) => rows.findIndex((row) => row.start_hex === start));
    chosen = chosen.rows.includes(-1) ? null : chosen;
  }
  draw();
  showRows();
  if (wanted !== null) {
    const start = wanted;
    wanted = null;
    goTo(start);
  }
}

/** The view is in the page's address, so that it can be shared, and the browser's "back" zooms out again. */
function viewOfAddress() {
  const known = Object.entries(WHOLE);
  const given = new URLSearchParams(location.hash.slice(1));
  return Object.fromEntries(known.map(([name, value]) => [name, given.get(name)?.match(FORMS[name])?.[0] ?? value]));
}

function change(changes) {
  view = { ...view, ...changes };
  const different = Object.entries(view).filter(([name, value]) => value !== WHOLE[name]);
  history.pushState(null, "", `#${new URLSearchParams(different)}`);
  chosen = null;
  load();
}

// ---------------------------------------------------------------- drawing

function draw() {
  rowPixels = Math.max(3, Math.min(ROW_PIXELS_MAX, Math.floor(HEIGHT_MAX / Math.max(1, rows.length))));
  const longest = Math.max(10, ...rows.map((row) => row.start.length)) * CHARACTER_PIXELS;
  map.style.setProperty("--labels", `${Math.min(longest, map.clientWidth * 0.25)}px`);
  const named = Math.max(STORE_PIXELS_MIN, ...places.map((place) => (place.name.length + 1) * CHARACTER_PIXELS));
  const storePixels = Math.max(2, Math.floor(Math.min(STORE_PIXELS_MAX, named, (map.clientWidth * 0.3) / (places.length || 1))));
  const silent = stores.filter((store) => !store.serves).map((store) => store.id); // PD hears of that later
  drawReplicas(byId("replicas"), rows, rowPixels, places, silent, storePixels);
  drawHeads(byId("heads"), places, storePixels);
  drawRegions(byId("regions"), rows, rowPixels);
  const columns = rows[0]?.heat.length ?? 0;
  const known = found.since_s ? (found.until_s - found.since_s) / 60 / found.column_minutes : 0;
  const highest = drawHeat(heat, rows, rowPixels, Math.floor(columns - known));
  byId("highest").textContent = UNITS[view.measure](highest);
  drawLabels(byId("labels"), rows, rowPixels);
  if (columns) {
    drawTimes(byId("times"), timeOf(0) / 60, columns * found.column_minutes);
  }
  drawMark();
  const pressed = [view.measure, view.until ? "" : String(found.minutes)];
  for (const button of document.querySelectorAll(".choice button")) {
    button.setAttribute("aria-pressed", pressed.includes(button.value));
  }
  byId("whole").hidden = !(view.start || view.end || view.until);
}

/** When a column begins, in unix seconds. */
function timeOf(column) {
  return found.until_s - (rows[0].heat.length - column) * found.column_minutes * 60;
}

function drawMark() {
  const mark = byId("mark");
  mark.hidden = !chosen;
  if (!chosen) {
    return;
  }
  mark.style.top = `${heat.offsetTop + chosen.rows[0] * rowPixels}px`;
  mark.style.height = `${(chosen.rows[1] - chosen.rows[0] + 1) * rowPixels}px`;
  const width = heat.clientWidth / rows[0].heat.length;
  const [from, to] = chosen.columns ?? [0, 0];
  mark.style.left = `${heat.offsetLeft + from * width}px`;
  mark.style.width = chosen.columns ? `${(to - from + 1) * width}px` : `${map.clientWidth - heat.offsetLeft}px`;
}

// ---------------------------------------------------------------- choosing

function choose(from, to = from, columns = null) {
  chosen = { rows: [Math.min(from, to), Math.max(from, to)], columns };
  drawMark();
  showRows();
}

function showRows() {
  showChosen(chosen ? rows.slice(chosen.rows[0], chosen.rows[1] + 1) : [], stores, zoom);
}

function placeOf(event) {
  const box = heat.getBoundingClientRect();
  const columns = rows[0]?.heat.length ?? 0;
  return {
    row: Math.max(0, Math.min(rows.length - 1, Math.floor((event.clientY - box.top) / rowPixels))),
    column: Math.max(0, Math.min(columns - 1, Math.floor(((event.clientX - box.left) / box.width) * columns))),
    isOnHeat: event.clientX >= box.left && event.clientX <= box.right,
    isInside: event.clientY >= box.top && event.clientY <= box.bottom && rows.length > 0,
  };
}

function bind() {
  for (const name of ["measure", "minutes"]) {
    byId(name).onclick = (event) => {
      if (event.target.value) {
        change(name === "minutes" ? { minutes: event.target.value, until: "" } : { measure: event.target.value });
      }
    };
  }
  byId("whole").onclick = () => change({ start: "", end: "", until: "", minutes: view.until ? "" : view.minutes });
  addEventListener("popstate", () => {
    view = viewOfAddress();
    chosen = null;
    load();
  });
  byId("find").onsubmit = (event) => {
    event.preventDefault();
    find(byId("asked").value.trim());
  };
  map.onpointerdown = (event) => {
    const place = placeOf(event);
    if (place.isInside) {
      pressed = event.pointerType === "mouse" ? place : null;
      choose(place.row);
      read(place);
    }
  };
  map.onpointermove = (event) => {
    const place = placeOf(event);
    if (pressed && (place.row !== pressed.row || Math.abs(place.column - pressed.column) > 1)) {
      const columns = [Math.min(place.column, pressed.column), Math.max(place.column, pressed.column)];
      choose(pressed.row, place.row, pressed.isOnHeat && columns[1] - columns[0] > 1 ? columns : null);
    }
    if (place.isInside) {
      column = place.column;
      read(place);
    }
  };
  addEventListener("pointerup", () => (pressed = null));
  map.ondblclick = zoom;
  map.onkeydown = press;
  new ResizeObserver(draw).observe(map);
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", draw);
}

function press(event) {
  const last = rows.length - 1;
  const [from, to] = chosen?.rows ?? [0, -1];
  if (event.key === "ArrowDown") {
    choose(event.shiftKey ? from : Math.min(last, to + 1), Math.min(last, to + 1));
  } else if (event.key === "ArrowUp") {
    choose(event.shiftKey ? from : Math.max(0, to - 1), Math.max(event.shiftKey ? from : 0, to - 1));
  } else if (event.key === "Home" || event.key === "End") {
    choose(event.key === "Home" ? 0 : last);
  } else if (event.key === "ArrowLeft" || event.key === "ArrowRight") {
    column = Math.min(column, rows[0].heat.length) + (event.key === "ArrowLeft" ? -1 : 1);
  } else if (event.key === "Enter" || event.key === "+") {
    zoom();
  } else if (event.key === "Escape" || event.key === "-") {
    byId("whole").click();
  } else {
    return;
  }
  event.preventDefault();
  if (chosen) {
    column = Math.max(0, Math.min(rows[0].heat.length - 1, column));
    read({ row: chosen.rows[1], column, isOnHeat: true });
  }
}

/** Show only the chosen keys, and the chosen time if there is one. */
function zoom() {
  if (!chosen) {
    return;
  }
  const changes = { start: rows[chosen.rows[0]].start_hex, end: rows[chosen.rows[1]].end_hex };
  if (chosen.columns) {
    const [from, to] = chosen.columns;
    changes.minutes = String((to - from + 1) * found.column_minutes);
    changes.until = String(timeOf(to + 1));
  }
  change(changes);
}

function read({ row, column, isOnHeat }) {
  const item = rows[row];
  const region = item.regions === 1 ? `Region ${item.first_id}` : `${item.regions} regions`;
  const keys = `${region}: ${item.start || "lowest key"} – ${item.end || "highest key"}`;
  const at = clock(timeOf(column));
  byId("readout").textContent = isOnHeat ? `${at}  ${keys}  ${UNITS[view.measure](item.heat[column] ?? 0)}` : keys;
}

// ---------------------------------------------------------------- finding

/** Choose the region of a key on the map, or a region by its id. Stores are explained. */
export async function find(text) {
  const named = /^(region|store)\s+(\d+)$/i.exec(text);
  const query = named ? { [named[1].toLowerCase()]: named[2] } : { key: text };
  try {
    const answer = await ask(`data/why?${new URLSearchParams(query)}`);
    if (answer.region_id) {
      goTo(answer.key_hex ?? answer.start_hex);
    } else {
      say(answer.text);
    }
  } catch (error) {
    say(error.message, true);
  }
}

/** Choose the row with a key. If the map does not show its region by itself, zoom first. */
export function goTo(start) {
  // Hexadecimal digits sort as the keys do.
  const at = rows.findIndex((row) => row.start_hex <= start && (!row.end_hex || start < row.end_hex));
  if (at >= 0 && rows[at].regions === 1) {
    choose(at);
    map.scrollIntoView({ block: "nearest" });
  } else if (at >= 0 || view.start || view.end) {
    wanted = start;
    change(at < 0 ? { start: "", end: "" } : { start: rows[at].start_hex, end: rows[at].end_hex });
  }
}
