// The most contended keys. A client that rights confine gets its own, although it cannot see the rest of the page.

import { askIfItAnswers } from "./data.js";
import { byId, duration, element, short, showList } from "./show.js";

const LOOK_MS = 4_000;
const SHOWN_MAX = 10;

export async function startContention() {
  const keys = await askIfItAnswers("/pd/api/v1/contention");
  if (keys) {
    showList(byId("contention").tBodies[0], keys.slice(0, SHOWN_MAX), (each) => Object.values(each).join(), makeRow);
    byId("contention").hidden = !keys.length;
    byId("no-contention").hidden = keys.length > 0;
  }
  setTimeout(startContention, document.hidden ? LOOK_MS * 5 : LOOK_MS);
}

function makeRow(each) {
  return element(
    "tr",
    {},
    element("td", { className: "data" }, each.key),
    element("td", { className: "number" }, short(each.conflicts)),
    element("td", { className: "number" }, short(each.lock_waits)),
    element("td", { className: "number" }, duration(each.waited_ms)),
  );
}
