// The view of the sessions of all members.

import { Poller, call } from "./api.js";
import { byId, element, failure, fill, note, silentNote, table } from "./dom.js";
import { count, decimal, time } from "./format.js";

const POLL_MS = 5000;
/** Every request lists all sessions on every member, so it waits for a pause in typing. */
const TYPING_MS = 250;
const filter = byId("session-filter");

export const userNames = (users) => users.join(", ") || null;

export const sessionLink = (id, text = id) => element("a", { href: `#sessions/${id}`, "data-key": id, title: `Session ${id}` }, text);

/** The columns that say who a session is. */
export const CLIENT_COLUMNS = [
  { title: "Session", style: "mono", cell: (session) => sessionLink(session.id) },
  { title: "Address", style: "mono", cell: (session) => session.address || null },
  { title: "User", cell: (session) => (session.old_password ? `${userNames(session.users)} (old password)` : userNames(session.users)) },
  { title: "Member", cell: (session) => session.member },
];

const COLUMNS = [
  ...CLIENT_COLUMNS,
  { title: "Connected, UTC", cell: (session) => session.connected_ms && time(session.connected_ms) },
  { title: "Timeout", style: "number", cell: (session) => `${decimal(session.timeout_ms / 1000)} s` },
  { title: "Requests", style: "number", cell: (session) => count(session.requests) },
  { title: "Ephemeral nodes", style: "number", cell: (session) => count(session.ephemerals) },
];

/** Returns the elements for a list of sessions. */
export function sessionTable({ items, matching, silent }, columns, textIfEmpty) {
  const cut = matching > items.length && note(`These are the busiest ${count(items.length)} of ${count(matching)}`);
  return [silentNote(silent), items.length > 0 ? table(columns, items) : note(textIfEmpty), cut];
}

const poller = new Poller(POLL_MS, async (isCurrent) => {
  const reply = await call("sessions", { filter: filter.value.trim() }).catch((error) => ({ error }));
  if (!isCurrent()) return;
  const { error, matching, total } = reply;
  byId("session-count").textContent = error ? "" : matching < total ? `${count(matching)} of ${count(total)}` : count(total);
  fill(byId("session-table"), error ? failure("Sessions are not available", error) : sessionTable(reply, COLUMNS, "No such session is open"));
});

let typing;
filter.addEventListener("input", () => {
  hide();
  typing = setTimeout(() => poller.start(), TYPING_MS);
});

/** Shows all sessions, or with `/ID` that one. */
export function show(argument = "/") {
  filter.value = argument.slice(1);
  fill(byId("session-table"), note("Loading…"));
  poller.start();
}

export function hide() {
  clearTimeout(typing);
  poller.stop();
}

export const keys = {
  "/": () => filter.focus(),
  Escape: () => {
    byId("sessions").focus();
    show();
  },
};
