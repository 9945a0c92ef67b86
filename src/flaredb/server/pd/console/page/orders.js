// Orders to PD, each behind a question that says what will happen and the same order as a command.

import { ask, isReadOnly, order } from "./data.js";
import { byId, element, say } from "./show.js";

const LOOK_MS = 500;
const FAILURES = { CHANGED: "not done: PD has given it up or changed it", LOST: "PD no longer knows the outcome" };

/**
 * Ask, and carry out `act` if the answer is yes. `text` may be texts and elements.
 * `command` is what does the same on the command line; a function, if it depends on the fields in `text`.
 * In place of `act`, `operator` may return an operator for PD, whose outcome appears below the region's buttons.
 */
export async function confirm({ title, text, verb, command, act, operator }) {
  const dialog = byId("question");
  byId("question-title").textContent = title;
  byId("question-text").replaceChildren(...text.map((part) => (part instanceof Node ? part : element("p", {}, part))));
  const line = dialog.querySelector(".command");
  const show = () => (line.textContent = typeof command === "function" ? command() : command);
  show();
  dialog.oninput = show;
  dialog.querySelector(".strong").textContent = verb;
  dialog.querySelector(".strong").hidden = isReadOnly();
  byId("read-only").hidden = !isReadOnly();
  dialog.returnValue = "no";
  dialog.showModal();
  await new Promise((resolve) => dialog.addEventListener("close", resolve, { once: true }));
  if (dialog.returnValue !== "yes") {
    return;
  }
  if (operator) {
    return await follow(title, operator());
  }
  try {
    await act();
    say(`${title}: PD has accepted the request.`);
  } catch (error) {
    say(error.message, true);
  }
}

async function follow(title, operator) {
  const tell = (text, className = "") => Object.assign(byId("outcome"), { textContent: `${title} – ${text}`, className });
  try {
    let given = await order("POST", "/operators?object=true", operator);
    const warning = given.warning ? ` Warning: ${given.warning}` : "";
    tell(`in progress …${warning}`);
    while (given.status === "RUNNING") {
      await new Promise((resolve) => setTimeout(resolve, LOOK_MS));
      given = await ask(`/pd/api/v1/orders/${given.id}`);
    }
    if (given.status === "SUCCESS") {
      tell(`done.${warning}`);
    } else {
      tell(`${FAILURES[given.status] ?? `not done: ${given.reason || given.status.toLowerCase()}`}.`, "bad");
    }
  } catch (error) {
    tell(error.message, "bad");
  }
}

export function drain(store) {
  return confirm({
    title: `Drain store ${store.id}`,
    text: [
      ...(store.drain_warning ? [element("p", { className: "warn" }, store.drain_warning)] : []),
      "Its replicas move to other stores. When none is left, the store has left the cluster for good: " +
        "to return, it must begin with an empty directory.",
      "Until then you can change your mind.",
    ],
    verb: "Drain",
    command: `flaredb ctl store delete ${store.id}${store.drain_warning ? " --yes" : ""}`,
    act: () => order("DELETE", `/store/${store.id}`),
  });
}

export function keep(store) {
  return confirm({
    title: `Keep store ${store.id}`,
    text: ["It is no longer drained, and gets replicas again."],
    verb: "Keep",
    command: `flaredb ctl store cancel-delete ${store.id}`,
    act: () => order("POST", `/store/${store.id}/state?state=Up`),
  });
}

export function split(region) {
  return confirm({
    title: `Split region ${region}`,
    text: ["It is cut in the middle of its data, and goes on serving."],
    verb: "Split",
    command: `flaredb ctl region split ${region}`,
    operator: () => ({ name: "split-region", region_id: region, policy: "scan" }),
  });
}

/** `held` are the stores with a replica, `leader` is the one that leads, `all` are the stores that can take one. */
export function move(region, held, leader, all) {
  const from = choice(held, leader);
  const free = all.filter((store) => !held.includes(store));
  const isApart = (store) => held.every((other) => other === leader || other.machine !== store.machine);
  const to = choice(free, free.find(isApart));
  return confirm({
    title: `Move a replica of region ${region}`,
    text: [
      element("p", {}, "From store ", from, " to store ", to),
      "The new replica gets all data before the old one is removed. The region goes on serving.",
    ],
    verb: "Move",
    command: () => `flaredb ctl operator add transfer-peer ${region} ${from.value} ${to.value}`,
    operator: () => ({ name: "transfer-peer", region_id: region, from_store_id: Number(from.value), to_store_id: Number(to.value) }),
  });
}

export function lead(region, held, leader) {
  const to = choice(held.filter((store) => store !== leader));
  return confirm({
    title: `Move the leader of region ${region}`,
    text: [element("p", {}, `From store ${leader.id} to store `, to), "This takes some milliseconds and moves no data."],
    verb: "Move",
    command: () => `flaredb ctl operator add transfer-leader ${region} ${to.value}`,
    operator: () => ({ name: "transfer-leader", region_id: region, to_store_id: Number(to.value) }),
  });
}

function choice(stores, chosen) {
  const text = (store) => (store.machine ? `${store.id} on ${store.machine}` : store.id);
  return element("select", {}, ...stores.map((store) => new Option(text(store), store.id, false, store === chosen)));
}
