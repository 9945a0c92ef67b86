// The slowest requests of all stores.

import { askIfItAnswers } from "./data.js";
import { byId, clock, duration, element, showList } from "./show.js";
import { find, goTo } from "./key_space.js";

const LOOK_MS = 10_000;

export async function startSlow() {
  const calls = await askIfItAnswers("data/slow");
  if (calls) {
    showList(byId("slow").tBodies[0], calls, (call) => Object.values(call).join(), makeRow);
  }
  setTimeout(startSlow, document.hidden ? LOOK_MS * 5 : LOOK_MS);
}

function makeRow(call) {
  const many = call.requests > 1 ? ` × ${call.requests}` : "";
  const region = `region ${call.region_id}`;
  const busiest = call.busiest_client ? `The busiest client was ${call.busiest_client}` : "";
  const onclick = () => (call.key ? goTo(call.key_hex) : find(region));
  const where = element("button", { title: region, onclick }, call.key || region);
  return element(
    "tr",
    {},
    element("td", { className: "number" }, duration(call.took_ms)),
    element("td", { className: "number spare" }, duration(call.steps_ms)),
    element("td", { className: "number spare" }, duration(call.disk_ms)),
    element("td", {}, call.type + many),
    element("td", {}, clock(call.at)),
    element("td", { className: "key-cell" }, where),
    element("td", { className: "number spare" }, String(call.store_id)),
    element("td", { className: "key-cell spare", title: busiest }, call.client ?? ""),
  );
}
