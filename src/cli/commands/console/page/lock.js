// Who holds the lock at a node, and who waits for it.

import { call } from "./api.js";
import * as branches from "./branches.js";
import { element, failure, fill, linkButton, nodeLink, table } from "./dom.js";
import { age, childPath, count, time, visible } from "./format.js";
import { sessionLink, userNames } from "./sessions.js";

/** A larger parent is not listed merely because the cursor passes it. */
const CHILDREN_MAX = 10_000;

export const lockBadge = (state) => element("span", { class: `badge ${{ holds: "good", waits: "muted" }[state] ?? "warning"}` }, state);

async function load(section, path) {
  const { contenders, omitted } = await call("lock", { path });
  // The tree may show the holder of an earlier moment.
  if (contenders.length > 0 || branches.showsLock(path)) branches.refresh(path);
  if (contenders.length === 0) return fill(section);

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
    { title: "Age", style: "number", cell: (one) => age(one.ctime) },
  ];
  const more = omitted > 0 && linkButton(`Show ${count(omitted)} more in the tree`, () => branches.open(path));
  const refresh = linkButton("Refresh", () => load(section, path).catch((error) => fill(section, failure("Cannot read the lock", error))));
  fill(section, table(columns, contenders), element("div", { class: "toolbar" }, more, element("span", { class: "muted" }, `As of ${time(Date.now())} UTC`), refresh));
}

/** Returns a section that fills itself if the node is a lock. Most nodes are not, so a failure shows nothing. */
export function lockSection(path, stat) {
  const section = element("section", { id: "lock", tabindex: -1 });
  const mayBeLock = (stat?.numChildren > 0 && stat.numChildren <= CHILDREN_MAX) || branches.showsLock(path);
  if (mayBeLock) load(section, path).catch(() => {});
  return section;
}
