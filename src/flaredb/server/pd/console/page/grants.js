// Tells a client that rights confine which prefixes it may use. Each is a link to its keys.

import { askIfItAnswers } from "./data.js";
import { byId, element } from "./show.js";

const own = await askIfItAnswers("/pd/api/v1/rights/own");
if (own?.confined) {
  const granted = own.grants.flatMap((grant) => grant.prefixes).flatMap(({ prefix, text, write }, at) => {
    const href = `data.html#${new URLSearchParams({ prefix: prefix && text })}`;
    const link = element("a", { href, className: "data" }, prefix ? text : "all keys");
    return [at ? ", " : "", link, write ? " (read, write)" : " (read)"];
  });
  byId("grants").append(`Granted to ${own.name}: `, ...(granted.length ? granted : ["no keys"]));
  byId("grants").hidden = false;
}
