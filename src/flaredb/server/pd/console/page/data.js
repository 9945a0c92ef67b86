// Requests to PD, or to `flaredb console`. All addresses are relative to this page, so nothing is loaded from elsewhere.

import { authorization } from "./login.js";

/** True on the page of `flaredb console`, which has no admin actions. */
export const isReadOnly = () => "Authorization" in authorization();

/** Ask PD for JSON. Errors: Error with PD's sentence. */
export async function ask(path) {
  return await exchange(path, {});
}

/** As `ask`, but null if PD does not answer, or refuses. The overview says so already. */
export async function askIfItAnswers(path) {
  return await ask(path).catch(() => null);
}

/** Give PD an order. Browsers add the Origin header, by which PD refuses orders from other sites' pages. */
export async function order(method, path, body = {}) {
  const headers = { "Content-Type": "application/json" };
  return await exchange(`/pd/api/v1${path}`, { method, headers, body: JSON.stringify(body) });
}

/** Ask for keys or values. `request` is JSON. */
export async function browse(request) {
  return await exchange("browse", { method: "POST", headers: { "Content-Type": "application/json" }, body: request });
}

async function exchange(path, options) {
  let answer;
  try {
    const headers = { ...options.headers, ...authorization() };
    answer = await fetch(path, { ...options, headers, cache: "no-store", signal: AbortSignal.timeout(60_000) });
  } catch {
    throw new Error(isReadOnly() ? "flaredb console does not answer: start it again, and open its new link" : "PD does not answer");
  }
  const text = await answer.text();
  if (!answer.ok) {
    throw Object.assign(new Error(text.trim() || `PD answers ${answer.status}`), { status: answer.status });
  }
  return JSON.parse(text);
}
