// The dialog with the data of a node before and after a change.

import { call } from "./api.js";
import { asLines, fromBase64 } from "./data.js";
import { byId, element, failure, fill, note } from "./dom.js";
import { bytes, time, visibleName } from "./format.js";

/** More lines are not compared: an element for each would make the page slow. */
const MARKED_MAX = 5000;
const SIDES = { before: ["Before", "del"], after: ["After", "ins"] };

/** Returns the sides of a change at which the node has data. */
const sidesOf = ({ operation }) => ({ create: ["after"], set: ["before", "after"] })[operation] ?? ["before"];

/** Wraps each line that `others` lacks in an element. */
function marked(lines, others, tag) {
  if (!others || lines.length > MARKED_MAX) return lines.join("\n");
  const unmatched = new Map();
  for (const line of others) unmatched.set(line, (unmatched.get(line) ?? 0) + 1);
  return lines.map((line) => {
    const left = unmatched.get(line) ?? 0;
    unmatched.set(line, left - 1);
    return left > 0 ? `${line}\n` : element(tag, {}, `${line}\n`);
  });
}

async function read({ path, zxid, time_ms: timeMs }, side) {
  const { data, unpacked } = await call("past-data", { path, zxid, timeMs, side });
  const size = bytes(fromBase64(data).length);
  return { lines: asLines(fromBase64(unpacked ?? data)), size: unpacked === null ? size : `${size} of gzip, shown unpacked` };
}

function column(side, values) {
  const [title, tag] = SIDES[side];
  const { lines, size, error } = values[side] ?? {};
  const others = values[side === "before" ? "after" : "before"]?.lines;
  const content = lines ? element("pre", { tabindex: 0 }, marked(lines, others, tag)) : note("Reading the tree of that moment…");
  const heading = element("h2", {}, `${title} `, element("span", { class: "muted" }, size));
  return element("section", { class: side }, heading, error ? failure("Not shown", error) : content);
}

export async function showValues(change) {
  const [dialog, sides, values] = [byId("values"), sidesOf(change), {}];
  const place = element("div", { class: "sides" });
  const draw = () => fill(place, sides.map((side) => column(side, values)));
  byId("values-title").textContent = visibleName(change.path);
  byId("values-change").textContent = `${change.operation} at ${time(change.time_ms)} UTC, zxid ${change.zxid}`;
  dialog.querySelector(".sides").replaceWith(place);
  draw();
  dialog.showModal();

  // Each side costs a download, so the second is not requested for a closed dialog.
  for (const side of sides) {
    if (!dialog.open || !place.isConnected) return;
    values[side] = await read(change, side).catch((error) => ({ error }));
    draw();
  }
}
