// Draws the map of the key space: traffic as colours, replicas as marks.

import { clock, element } from "./show.js";

export const CHARACTER_PIXELS = 7.5;
const LABEL_PIXELS = 17;
const BOUND_PIXELS = 7;
const ID_PIXELS = 12;
const TICK_PIXELS = 70;
const TICKS = [1, 2, 5, 10, 15, 30, 60, 120, 180, 240, 360]; // minutes
const SHADES = 256;
const FAINTEST = 1 / 1000; // of the highest rate; the scale is logarithmic above it

/** The colours from no traffic to the highest, as the style sheet has them for light and dark. */
function readColours() {
  const colours = style("--heat").split(",");
  const strip = new OffscreenCanvas(SHADES, 1).getContext("2d");
  const gradient = strip.createLinearGradient(0, 0, SHADES, 0);
  colours.forEach((colour, at) => gradient.addColorStop(at / (colours.length - 1), colour.trim()));
  strip.fillStyle = gradient;
  strip.fillRect(0, 0, SHADES, 1);
  return strip.getImageData(0, 0, SHADES, 1).data;
}

const style = (name) => getComputedStyle(document.documentElement).getPropertyValue(name);

/** Size a canvas to its place on the page, in the screen's own pixels. */
function prepare(canvas, width, height) {
  const scale = devicePixelRatio || 1;
  canvas.width = Math.round(width * scale);
  canvas.height = Math.round(height * scale);
  canvas.style.height = `${height}px`;
  const context = canvas.getContext("2d");
  context.scale(scale, scale);
  return context;
}

/** Each row's `heat` has a rate for each column; those before `firstColumn` are not known. Returns the highest rate. */
export function drawHeat(canvas, rows, rowPixels, firstColumn) {
  const width = canvas.clientWidth;
  const context = prepare(canvas, width, rows.length * rowPixels);
  const columns = rows[0]?.heat.length ?? 0;
  if (!columns || !width) {
    return 0;
  }
  const highest = rows.reduce((most, row) => row.heat.reduce((one, rate) => Math.max(one, rate), most), 0);
  const colours = readColours();
  const small = new OffscreenCanvas(columns, rows.length);
  const image = small.getContext("2d").createImageData(columns, rows.length);
  const faint = highest * FAINTEST || 1;
  const range = Math.log1p(highest / faint) || 1;
  rows.forEach((row, y) =>
    row.heat.forEach((rate, x) => {
      if (x < firstColumn) {
        return;
      }
      const shade = Math.round((Math.log1p(rate / faint) / range) * (SHADES - 1));
      image.data.set(colours.subarray(shade * 4, shade * 4 + 4), (y * columns + x) * 4);
    }),
  );
  small.getContext("2d").putImageData(image, 0, 0);
  context.imageSmoothingEnabled = false;
  context.drawImage(small, 0, 0, width, rows.length * rowPixels);
  if (rowPixels >= 8) {
    context.fillStyle = style("--page");
    rows.forEach((_, y) => context.fillRect(0, (y + 1) * rowPixels - 1, width, 1));
  }
  return highest;
}

/** A column for each place. A row of many regions shows by the width of a mark how many of them are there. */
export function drawReplicas(canvas, rows, rowPixels, places, silent, columnPixels) {
  const context = prepare(canvas, places.length * columnPixels, rows.length * rowPixels);
  canvas.style.width = `${places.length * columnPixels}px`;
  const colours = Object.fromEntries(["led", "held", "lagging", "down"].map((name) => [name, style(`--${name}`)]));
  const gap = rowPixels >= 8 ? 2 : rowPixels > 4 ? 1 : 0;
  const margin = columnPixels >= 12 ? 2 : 0.5;
  rows.forEach((row, y) =>
    places.forEach(({ ids }, x) => {
      const sum = (name, some) => some.reduce((total, id) => total + (row.replicas[id]?.[name] ?? 0), 0);
      const serving = ids.filter((id) => !silent.includes(id));
      const [all, led, lagging] = [sum("held", ids), sum("led", serving), sum("lagging", serving)];
      const down = all - sum("held", serving) + sum("down", serving);
      let left = x * columnPixels + margin;
      for (const [name, count] of Object.entries({ led, down, lagging, held: all - led - down - lagging })) {
        const width = ((columnPixels - 2 * margin) * count) / Math.max(row.regions, all);
        context.fillStyle = colours[name];
        context.fillRect(left, y * rowPixels, width, rowPixels - gap);
        left += width;
      }
    }),
  );
}

/** Draw a line above each region, and write its id, as far as there is room. */
export function drawRegions(box, rows, rowPixels) {
  const regions = [...Map.groupBy(rows, (row) => row.first_id)].map(([id, parts]) => {
    const height = parts.length * rowPixels;
    const region = element("div", { className: rowPixels >= BOUND_PIXELS ? "bounded" : "" }, height >= ID_PIXELS ? id : "");
    region.style.height = `${height}px`;
    return region;
  });
  box.replaceChildren(...regions);
}

/** Write where rows begin, as far as there is room. The start of a region goes before that of a part. */
export function drawLabels(box, rows, rowPixels) {
  const labels = [];
  const room = box.clientWidth / CHARACTER_PIXELS;
  let before = "";
  let free = 0;
  rows.forEach((row, at) => {
    const covered = rows[at + Math.ceil(LABEL_PIXELS / rowPixels) - 1] ?? row;
    if (at * rowPixels >= free && (row.first_id !== rows[at - 1]?.first_id || row.first_id === covered.first_id)) {
      const label = element("span", { title: row.start }, row.start ? shorten(row.start, before, room) : "lowest key");
      label.style.top = `${at * rowPixels}px`;
      labels.push(label);
      free = at * rowPixels + LABEL_PIXELS;
      before = row.start;
    }
  });
  box.replaceChildren(...labels);
}

/** A key that is too long loses what it has in common with the one above, up to the last mark such as a colon. */
function shorten(key, before, room) {
  if (key.length <= room) {
    return key;
  }
  let common = 0;
  while (common < before.length && key[common] === before[common]) {
    common++;
  }
  const mark = key.slice(0, common + 1).search(/[^\p{L}\p{N}][\p{L}\p{N}]*$/u);
  return common > 2 ? `…${key.slice(mark < 0 ? common - 2 : mark + 1)}` : key;
}

/** Write round times below columns that begin at `begin` (minutes since 1970). */
export function drawTimes(box, begin, minutes) {
  const step = TICKS.find((ticks) => minutes / ticks <= box.clientWidth / TICK_PIXELS) ?? minutes;
  const times = [];
  const margin = (minutes * TICK_PIXELS) / 4 / box.clientWidth; // or the first would touch the keys
  for (let minute = Math.ceil((begin + margin) / step) * step; minute < begin + minutes; minute += step) {
    const time = element("span", {}, clock(minute * 60));
    time.style.left = `${(100 * (minute - begin)) / minutes}%`;
    times.push(time);
  }
  box.replaceChildren(...times);
}

/** Write the names of the places above their columns; upright if they are too long. */
export function drawHeads(box, places, columnPixels) {
  const heads = places.map(({ name, title }) => element("span", { title }, columnPixels >= 12 ? name : ""));
  box.className = places.some(({ name }) => name.length * CHARACTER_PIXELS > columnPixels) ? "upright" : "";
  heads.forEach((head) => (head.style.width = `${columnPixels}px`));
  box.style.lineHeight = box.className && `${columnPixels}px`;
  box.replaceChildren(...heads);
}
