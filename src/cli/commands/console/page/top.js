// The tables of `quorate top`. The members count only while this view asks.

import { Poller, call } from "./api.js";
import { bar, byId, choices, element, failure, fill, linkButton, nodeLink, note, silentNote, table } from "./dom.js";
import { bytes, count, decimal, visible } from "./format.js";
import { sessionLink, userNames } from "./sessions.js";

/** A sample itself takes a second. */
const POLL_MS = 500;
const GROUPINGS = { path: "Path", client: "Client", user: "User" };
/** The members limit the number of paths that they count. */
const OTHER = "(other)";

let view = { below: "/", by: "path", sort: "requests" };
/** The views from which the user has descended. */
const trail = [];
let isPaused = false;
/** Whether the first row gets the focus, since the user has come by keyboard from a row that is gone. */
let wantsFocus = false;

const VALUES = {
  requests: ["Requests/s", (row) => row.reads + row.writes],
  reads: ["Reads/s", (row) => row.reads],
  writes: ["Writes/s", (row) => row.writes],
  bytes: ["Bytes/s", (row) => row.bytes, bytes],
  events: ["Watch events/s", (row) => row.events],
  errors: ["Errors/s", (row) => row.errors],
  slowest: ["Slowest", (row) => row.slowest_ms, (ms) => `${decimal(ms)} ms`],
};

const SLOWEST_COLUMNS = [
  { title: "Operation", cell: (request) => request.operation },
  { title: "Node", style: "mono wrap", cell: (request) => (request.path.startsWith("/") ? nodeLink(request.path) : null) },
  { title: "Client", style: "mono", cell: (request) => sessionLink(request.session, visible(request.address)) },
  { title: "User", cell: (request) => userNames(request.users) },
  { title: "Time", style: "number", cell: (request) => `${decimal(request.micros / 1000)} ms` },
];

/** Narrows the table to a row. Below a node without busy children, the next question is who uses it. */
function descend({ name }) {
  trail.push(view);
  wantsFocus = true;
  if (view.by === "path") change(name === view.below ? { by: "client" } : { below: name });
  else change({ [view.by]: name, by: "path" });
}

function ascend() {
  if (trail.length === 0) return;
  view = trail.pop();
  wantsFocus = true;
  change({});
}

function trafficTable(rows) {
  const sorted = VALUES[view.sort][1];
  const number = ([sort, [title, value, format = decimal]]) => ({
    title,
    sort,
    style: "number",
    cell: (row) => (value(row) > 0 ? format(value(row)) : element("span", { class: "muted" }, "0")),
  });
  const columns = [
    { title: GROUPINGS[view.by], style: "mono wrap", cell: (row) => (row.name === OTHER ? row.name : linkButton(row.name, () => descend(row))) },
    view.by === "client" && { title: "User", cell: (row) => userNames(row.client.users) },
    { title: "", style: "share", cell: (row) => bar(sorted(row) / sorted(rows[0])) },
    ...Object.entries(VALUES).map(number),
  ];
  return table(columns.filter(Boolean), rows, { sortedBy: view.sort, sortBy: (sort) => change({ sort }) });
}

const poller = new Poller(POLL_MS, async (isCurrent) => {
  const { error, rows, omitted, slowest, silent } = await call("top", view).catch((error) => ({ error }));
  if (!isCurrent()) return;

  const place = byId("top-table");
  const empty = note("No requests in the last second");
  place.setAttribute("aria-busy", "false");
  if (error) fill(place, failure("The load is not available", error));
  else fill(place, silentNote(silent), rows.length > 0 ? trafficTable(rows) : empty, omitted > 0 && note(`and ${count(omitted)} more`));
  fill(byId("top-slowest"), slowest?.length > 0 ? table(SLOWEST_COLUMNS, slowest) : note("None"));

  if (wantsFocus) place.querySelector("tbody button")?.focus();
  wantsFocus = false;
});

function setPaused(paused) {
  isPaused = paused;
  byId("top-pause").setAttribute("aria-pressed", String(paused));
  if (paused) poller.stop();
  else poller.start();
}

function change(changes) {
  const isOtherTable = Object.keys(changes).join() !== "sort";
  view = { ...view, ...changes };

  const limits = [view.below !== "/" && ["below", view.below], view.client && ["of", view.client], view.user && ["of", view.user]];
  const limit = ([word, name]) => element("span", { class: "muted" }, `${word} `, element("b", { class: "mono" }, visible(name)));
  const back = trail.length > 0 && element("button", { click: ascend, "data-key": "back" }, "Back ", element("kbd", {}, "⌫"));
  fill(byId("top-grouping"), choices("Group by", GROUPINGS, view.by, (by) => change({ by })));
  fill(byId("top-scope"), limits.filter(Boolean).map(limit), back);

  // The old rows would answer another question than the heading asks.
  if (isOtherTable) for (const id of ["top-table", "top-slowest"]) fill(byId(id), note("Counting…"));
  byId("top-table").setAttribute("aria-busy", "true");
  setPaused(false);
}

export const show = () => change({});

export const hide = () => poller.stop();

const names = Object.keys(GROUPINGS);
export const keys = {
  g: () => change({ by: names[(names.indexOf(view.by) + 1) % names.length] }),
  p: () => setPaused(!isPaused),
  Backspace: ascend,
};

byId("top-pause").addEventListener("click", keys.p);
