// The view of the members, their health, and the charts. It polls behind every view, for the badge and a gapless chart.

import { Poller, call } from "./api.js";
import { SPANS_MS, drawChart } from "./chart.js";
import { byId, element, failure, fill, table } from "./dom.js";
import { bytes, count, plural, visible } from "./format.js";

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

function state({ error, disk }) {
  const problem = error ?? (disk.isNearlyFull ? "disk nearly full, refuses writes" : null);
  return element("span", { class: problem ? "bad" : "good" }, `● ${visible(problem ?? "serves")}`);
}

function diskSpace({ freeBytes, usedBytes }) {
  if (freeBytes !== null) return `${bytes(freeBytes)} free`;
  return usedBytes === null ? null : `${bytes(usedBytes)} used`;
}

function verdict({ healthy, quorum, members }) {
  if (!healthy) return [quorum ? "Unhealthy" : "No quorum", "bad"];
  const isWhole = members.every((member) => member.serves && !member.disk.isNearlyFull);
  return isWhole ? ["Healthy", "good"] : ["Degraded", "warning"];
}

function showHealth(word, style, lines) {
  // A status that is written again would be read out again.
  if (byId("health").textContent !== word) byId("health").textContent = word;
  byId("health").className = `badge ${style}`;
  const paragraph = (line) => element("p", { class: "muted" }, visible(line[0].toUpperCase() + line.slice(1)));
  fill(byId("verdict"), element("h1", { class: style }, word), lines.map(paragraph));
}

async function updateMembers() {
  try {
    const overview = await call("members");
    const lines = overview.remarks.length > 0 ? overview.remarks : [plural(overview.members.length, "standalone server")];
    showHealth(...verdict(overview), lines);
    fill(byId("member-table"), table(COLUMNS, overview.members));
  } catch (error) {
    showHealth("Unknown", "bad", [error.message]);
    fill(byId("member-table"));
  }
}

const [rates, latencies] = [[], []];
let previous;
let chartError;

/** Returns requests a second and their mean latency between two samples, over the members that are in both. */
function measure(before, now, series) {
  let [requests, totalMs, members] = [0, 0, 0];
  for (const [host, counters] of Object.entries(now.members)) {
    const [old, current] = [before.members[host]?.[series], counters[series]];
    // A member that has restarted counts from zero again.
    if (!old || current.count < old.count) continue;
    requests += current.count - old.count;
    totalMs += current.totalMs - old.totalMs;
    members++;
  }
  return { rate: members ? (1000 * requests) / (now.at - before.at) : undefined, latency: requests ? totalMs / requests : undefined };
}

async function updateCharts() {
  let now = { at: Date.now(), members: {} };
  try {
    now = { members: await call("counters"), at: Date.now() };
    chartError = undefined;
  } catch (error) {
    chartError = error;
  }

  if (previous) {
    const [reads, writes] = ["reads", "writes"].map((series) => measure(previous, now, series));
    rates.push({ at: now.at, reads: reads.rate, writes: writes.rate });
    latencies.push({ at: now.at, reads: reads.latency, writes: writes.latency });
  }
  for (const points of [rates, latencies]) {
    while (points[0]?.at < now.at - SPANS_MS.at(-1)) points.shift();
  }
  previous = now;
  show();
}

export function show() {
  for (const [id, title, points] of [["rate", "Requests a second", rates], ["latency", "Mean latency in ms", latencies]]) {
    if (chartError) fill(byId(id), element("h2", {}, title), failure("No measurements", chartError));
    else drawChart(byId(id), title, points);
  }
}

addEventListener("resize", show);
new Poller(POLL_MS, updateMembers).start();
new Poller(POLL_MS, updateCharts).start();
