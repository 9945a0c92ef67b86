// Operators: which region, what PD does with it, and how far it is; and those that have ended.

import { askIfItAnswers, order } from "./data.js";
import { confirm } from "./orders.js";
import { byId, clock, element, showList } from "./show.js";

const LOOK_MS = 5_000;
const ENDED_S = 3600;
const ENDED_MAX = 8;
// A store's restart causes many leader transfers, which would hide the splits and moves.
const TRANSFERS_MAX = 3;

export function showMoves(moving) {
  const list = byId("moves");
  showList(list, moving.operators, (move) => `${move.region_id} ${move.name}`, makeMove);
  list.dataset.empty = "No region is being moved or split.";
}

export async function startEnded() {
  const since = Math.floor(Date.now() / 1000) - ENDED_S;
  const ended = await askIfItAnswers(`/pd/api/v1/operators/records?object=true&from=${since}`);
  if (ended) {
    let transfers = 0;
    const newest = ended.reverse().filter((move) => move.kind !== "leader" || ++transfers <= TRANSFERS_MAX).slice(0, ENDED_MAX);
    showList(byId("ended"), newest, (move) => `${move.region_id} ${move.finish_time}`, makeEnded);
  }
  setTimeout(startEnded, document.hidden ? LOOK_MS * 5 : LOOK_MS);
}

function makeEnded(move) {
  const at = clock(Date.parse(move.finish_time) / 1000);
  const seconds = (Date.parse(move.finish_time) - Date.parse(move.start_time)) / 1000;
  const outcome = move.status === "SUCCESS" ? `in ${seconds.toFixed(1)} s` : `not done: ${move.reason || move.status.toLowerCase()}`;
  return element("li", {}, `${at}  Region ${move.region_id}: ${move.brief}, ${outcome}`);
}

function makeMove(move) {
  const now = element("span", { className: "dim" });
  const progress = element("progress", { max: move.steps });
  const title = `Region ${move.region_id}: ${move.brief}`;
  const made = element(
    "li",
    {},
    element("span", {}, title),
    progress,
    element("button", { onclick: () => cancel(move) }, "Cancel"),
    now,
  );
  made.show = (item) => {
    progress.value = item.step;
    now.textContent = item.now ? `step ${item.step + 1} of ${item.steps}: ${item.now}` : "done";
  };
  return made;
}

function cancel(move) {
  return confirm({
    title: `Cancel the move of region ${move.region_id}`,
    text: [`PD cancels "${move.brief}". If the region still needs it, PD plans it again.`],
    verb: "Cancel it",
    command: `flaredb ctl operator remove ${move.region_id}`,
    act: () => order("DELETE", `/operators/${move.region_id}`),
  });
}
