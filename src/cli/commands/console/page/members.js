// The view of the members, their health, and the charts. It polls behind every view, for the badge and a gapless chart.

import { Poller, call } from "./api.js";
import { SPANS_MS, drawChart } from "./chart.js";
import { byId, element, failure, fill, table } from "./dom.js";
import { bytes, capitalized, count, plural, visible } from "./format.js";
import { showTenants } from "./tenants.js";

const POLL_MS = 2000;

const COLUMNS = [
  { title: "ID", cell: (member) => member.id },
  { title: "Address", style: "mono", cell: (member) => member.address },
  { title: "Role", cell: (member) => (member.role === "leader" ? element("b", {}, "leader") : member.role) },
  { title: "State", style: "wrap", cell: state },
  { title: "Version", cell: (member) => member.version },
  { title: "Last zxid", style: "mono", cell: (member) => member.lastZxid },
  { title: "Lag", style: "number", cell: (member) => count(member.lag) },
  { title: "Connections", style: "number", cell: (member) => count(member.connections) },
  { title: "Disk", style: "number", cell: ({ disk }) => diskSpace(disk) },
];

const STYLES = { Outage: "callout bad", Warning: "callout warning", Note: "muted" };

function state(member) {
  return element("span", { class: member.state === "serves" ? "good" : "bad" }, `● ${visible(member.state)}`);
}

function diskSpace({ freeBytes, usedBytes }) {
  if (freeBytes !== null) return `${bytes(freeBytes)} free`;
  return usedBytes === null ? null : `${bytes(usedBytes)} used`;
}

/** Returns the word and the style for the highest level among the conditions. */
function badge({ healthy, isUnknown, conditions }) {
  if (isUnknown) return ["Unknown", "warning"];
  const at = (level) => conditions.filter((condition) => condition.level === level).length;
  if (!healthy || at("Outage") > 0) return ["Unhealthy", "bad"];
  return at("Warning") > 0 ? [`Serving, ${plural(at("Warning"), "warning")}`, "warning"] : ["Healthy", "good"];
}

function showHealth(word, style, { summary, isolation, rotation, conditions, notes, nextStep }) {
  // A status that is written again would be read out again.
  if (byId("health").textContent !== word) byId("health").textContent = word;
  showTenants(isolation);
  byId("health").className = `badge ${style}`;
  const paragraphs = (kind, lines = []) => lines.filter(Boolean).map((line) => element("p", { class: kind }, visible(capitalized(line))));
  fill(
    byId("verdict"),
    element("h1", { class: style }, word),
    paragraphs("muted", [summary, isolation?.summary, ...(rotation?.lines ?? [])]),
    conditions.flatMap(({ level, line }) => paragraphs(STYLES[level], [line])),
    paragraphs("muted", notes),
    paragraphs("", [nextStep && `Next step: ${nextStep}`]),
  );
}

const [rates, latencies] = [[], []];
/** The counters of the last reply, by member; `undefined` before the first one. */
let previous;
/** Whether members serve, but none has reported counters. An outage is only a gap in the charts. */
let lacksCounters = false;

/** Returns requests a second and their mean latency between two samples, over the members that are in both. */
function measure(before, now, series) {
  let [rate, requests, totalMs] = [undefined, 0, 0];
  for (const [host, current] of Object.entries(now)) {
    const old = before[host];
    // A member that has restarted counts from zero again.
    if (!old || current[series].count < old[series].count || current.atMs <= old.atMs) continue;
    const added = current[series].count - old[series].count;
    rate = (rate ?? 0) + (1000 * added) / (current.atMs - old.atMs);
    requests += added;
    totalMs += current[series].totalMs - old[series].totalMs;
  }
  return { rate, latency: requests > 0 ? totalMs / requests : undefined };
}

function addPoints(counters) {
  const at = Date.now();
  const [reads, writes] = ["reads", "writes"].map((series) => measure(previous ?? {}, counters, series));
  rates.push({ at, reads: reads.rate, writes: writes.rate });
  latencies.push({ at, reads: reads.latency, writes: writes.latency });
  for (const points of [rates, latencies]) {
    while (points[0].at < at - SPANS_MS.at(-1)) points.shift();
  }
  previous = counters;
}

async function update() {
  try {
    const overview = await call("members");
    showHealth(...badge(overview), overview);
    fill(byId("member-table"), table(COLUMNS, overview.members));
    addPoints(overview.counters);
    const hadNone = Object.keys(overview.counters).length === 0 && rates.every((point) => point.reads === undefined);
    lacksCounters = hadNone && overview.members.some((member) => member.serves);
  } catch (error) {
    showHealth("Unknown", "bad", { conditions: [{ level: "Outage", line: error.message }] });
    fill(byId("member-table"));
    addPoints({});
  }
  show();
}

export function show() {
  const reason = new Error("no member reports its counters. Name its admin port with --admin, or add mntr to 4lw.commands.whitelist");
  for (const [id, title, points] of [["rate", "Requests a second", rates], ["latency", "Mean latency in ms", latencies]]) {
    if (lacksCounters) fill(byId(id), element("h2", {}, title), failure("No measurements", reason));
    else drawChart(byId(id), title, points);
  }
}

addEventListener("resize", show);
new Poller(POLL_MS, update).start();
