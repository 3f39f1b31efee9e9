// Who holds the lock at a node, and who waits for it.

import { call } from "./api.js";
import { element, fill, nodeLink, note, table } from "./dom.js";
import { childPath, count, time, visible } from "./format.js";
import { sessionLink, userNames } from "./sessions.js";

/** A larger parent is not listed merely because the cursor passes it. */
const CHILDREN_MAX = 10_000;

export const lockBadge = (state) => element("span", { class: `badge ${{ holds: "good", waits: "muted" }[state] ?? "warning"}` }, state);

async function load(section, path) {
  const { contenders, omitted } = await call("lock", { path });
  if (contenders.length === 0) return;

  const client = ({ session, address, users }) => [
    sessionLink(session, visible(address || session)),
    element("div", { class: "muted" }, visible(userNames(users) ?? "")),
  ];
  const columns = [
    { title: "Lock", cell: (one) => lockBadge(one.lock) },
    { title: "Number", cell: (one) => nodeLink(childPath(path, one.name), one.name.slice(-10)) },
    { title: "Data", style: "wrap", cell: (one) => one.label || null },
    { title: "Client", cell: client },
    { title: "Created, UTC", cell: (one) => time(one.ctime) },
  ];
  fill(section, table(columns, contenders), omitted > 0 && note(`and ${count(omitted)} more`));
}

/** Returns a section that fills itself if the node is a lock. Most nodes are not, so a failure shows nothing. */
export function lockSection(path, stat) {
  const section = element("section", { id: "lock" });
  if (stat?.numChildren > 0 && stat.numChildren <= CHILDREN_MAX) load(section, path).catch(() => {});
  return section;
}
