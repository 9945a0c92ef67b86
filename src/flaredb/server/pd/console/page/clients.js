// The busiest clients of all stores.

import { byId, element, short, showList, size } from "./show.js";

const SHOWN_MAX = 8;

export function showClients(clients) {
  showList(byId("clients").tBodies[0], clients.slice(0, SHOWN_MAX), (load) => Object.values(load).join(), makeRow);
}

function makeRow(load) {
  return element(
    "tr",
    {},
    element("td", { className: "key-cell" }, load.client + (load.limited ? " (limited)" : "")),
    element("td", { className: "number" }, short(load.requests_per_s)),
    element("td", { className: "number" }, size(load.bytes_read_per_s)),
    element("td", { className: "number" }, size(load.bytes_written_per_s)),
    element("td", { className: "number spare" }, short(load.connections)),
    element("td", { className: "number spare" }, short(load.waiting)),
  );
}
