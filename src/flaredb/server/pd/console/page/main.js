// Starts the console: asks PD regularly how the cluster is, and hands the answer to the parts of the page.

import { showClients } from "./clients.js";
import { startContention } from "./contention.js";
import { ask } from "./data.js";
import { showMoves, startEnded } from "./moves.js";
import { byId, element } from "./show.js";
import { startSlow } from "./slow.js";
import { setStores, startSpace } from "./key_space.js";
import { machinesOf, showStores } from "./stores.js";

// PD collects a new state every 2 s, and the page asks just after that. A state is old from OLD_MS on, whoever hangs.
const LOOK_MS = 2_200;
const PAUSE_MS_MIN = 500;
const OLD_MS = 4_500;
const NAME = `FlareDB at ${location.host}`;

let collectedAt = 0;
let ageing;

async function look() {
  const askedAt = Date.now();
  let pause = LOOK_MS;
  try {
    const view = await ask("data/overview");
    collectedAt = askedAt - 1000 * (view.age_s ?? 0);
    showVerdict(view);
    const machines = machinesOf(view);
    showStores(view.stores, machines);
    showClients(view.clients);
    showMoves(view.moving);
    setStores(view.stores, machines, view.moving.regions);
    pause = Math.max(collectedAt + LOOK_MS - Date.now(), PAUSE_MS_MIN);
  } catch (error) {
    showOld(error.message);
  }
  setTimeout(look, pause);
}

function showVerdict(view) {
  const leftMs = collectedAt + OLD_MS - Date.now();
  if (leftMs > 0) {
    clearTimeout(ageing);
    ageing = setTimeout(showOld, leftMs);
    document.title = view.verdict === "healthy" ? NAME : `${view.verdict} – ${NAME}`;
    byId("verdict").className = view.verdict;
    byId("trouble").hidden = true;
  } else {
    showOld();
  }
  byId("cluster").textContent = `${view.release} · cluster ${view.cluster_id} at ${location.host}`;
  write("sentence", view.sentence);
  const survived = [view.survives.why, view.pd.survives, view.survives.host_why, view.survives.zone_why];
  const remarks = [...survived, view.moving.sentence, view.backups.sentence, ...view.notes].filter(Boolean);
  const list = byId("remarks");
  if (list.textContent !== remarks.join("")) {
    list.replaceChildren(...remarks.map((text) => element("li", {}, text)));
  }
}

function showOld(why = "PD is late with the cluster's state") {
  clearTimeout(ageing);
  const since = new Date(collectedAt).toLocaleTimeString([], { hour12: false });
  document.title = `${collectedAt ? "out of date" : "unknown"} – ${NAME}`;
  byId("verdict").className = "unknown";
  write("trouble", collectedAt ? `Out of date since ${since}. ${why}.` : `${why}.`);
  byId("trouble").hidden = false;
}

/** Screen readers read the verdict aloud after every change. */
function write(id, text) {
  if (byId(id).textContent !== text) {
    byId(id).textContent = text;
  }
}

look();
startSpace();
startSlow();
startContention();
startEnded();
