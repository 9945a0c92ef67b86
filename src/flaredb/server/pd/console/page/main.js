// Starts the console: asks PD regularly how the cluster is, and hands the answer to the parts of the page.

import { showClients } from "./clients.js";
import { startContention } from "./contention.js";
import { ask } from "./data.js";
import { showMoves, startEnded } from "./moves.js";
import { byId, clock, element } from "./show.js";
import { startSlow } from "./slow.js";
import { setStores, startSpace } from "./key_space.js";
import { machinesOf, showStores } from "./stores.js";

const LOOK_MS = 2_000;

let heardAt = 0;

async function look() {
  try {
    const view = await ask("data/overview");
    heardAt = Date.now();
    showVerdict(view);
    const machines = machinesOf(view);
    showStores(view.stores, machines);
    showClients(view.clients);
    showMoves(view.moving);
    setStores(view.stores, machines, view.moving.regions);
    byId("trouble").hidden = true;
  } catch (error) {
    showTrouble(error);
  }
  // A page in the background looks less often.
  setTimeout(look, document.hidden ? LOOK_MS * 5 : LOOK_MS);
}

function showVerdict(view) {
  const name = `FlareDB at ${location.host}`;
  document.title = view.verdict === "healthy" ? name : `${view.verdict} – ${name}`;
  byId("cluster").textContent = `${view.release} · cluster ${view.cluster_id} at ${location.host}`;
  byId("verdict").className = view.verdict;
  byId("sentence").textContent = view.sentence;
  const survived = [view.survives.why, view.pd.survives, view.survives.host_why, view.survives.zone_why];
  const remarks = [...survived, view.moving.sentence, view.backups.sentence, ...view.notes].filter(Boolean);
  const list = byId("remarks");
  if (list.textContent !== remarks.join("")) {
    list.replaceChildren(...remarks.map((text) => element("li", {}, text)));
  }
}

function showTrouble(error) {
  const since = heardAt ? ` The page shows the state at ${clock(heardAt / 1000)}.` : "";
  byId("trouble").textContent = `${error.message}.${since}`;
  byId("trouble").hidden = false;
  byId("verdict").className = "unknown";
}

look();
startSpace();
startSlow();
startContention();
startEnded();
