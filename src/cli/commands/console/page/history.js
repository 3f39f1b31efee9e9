// The changes of a node, or of its subtree.

import { about, call } from "./api.js";
import { element, linkButton, nodeLink, note, table, toast } from "./dom.js";
import { bytes, capitalized, plural, time, visible } from "./format.js";
import { sessionLink, userNames } from "./sessions.js";
import { showValues } from "./values.js";

/** A deleted node is found in the history of its parent, so descendants are included at first. */
let isRecursive = true;

/** Returns the node to put back for a change: its own, or the highest ancestor that was deleted later. */
function undonePath(change, changes) {
  const isDeletedAncestor = (other) =>
    other.operation === "delete" && change.path.startsWith(`${other.path}/`) && BigInt(other.zxid) >= BigInt(change.zxid);
  const ancestors = change.operation === "delete" ? changes.filter(isDeletedAncestor) : [];
  return ancestors.map((other) => other.path).sort()[0] ?? change.path;
}

/** Returns a cell of two lines. */
const withDetail = (main, detail) => [element("div", {}, main), element("div", { class: "detail" }, visible(detail))];

function author({ session, address, users }) {
  if (session === "0x0") return "the server";
  return withDetail(sessionLink(session, visible(address ?? session)), address ? (userNames(users) ?? "anonymous") : "client unknown");
}

/** Returns the elements of the panel. `reload` loads it again; `undo` opens that dialog for a path and a moment. */
export async function historyPanel(path, { reload, undo }) {
  const { changes, omitted, reach, gaps } = await call("history", { path, isRecursive });
  const undoChange = async (change) => {
    const top = undonePath(change, changes);
    const point = await call("undo-point", { path: top, zxid: change.zxid }).catch((error) => toast(error.message));
    if (point) undo(top, point.to);
  };
  const actions = (change) => [
    change.operation !== "setAcl" && element("div", {}, linkButton("Values…", () => showValues(change), `values ${change.zxid}`)),
    about.isWritable && element("div", {}, linkButton("Undo…", () => undoChange(change), change.zxid)),
  ];
  const columns = [
    { title: "Time, UTC", cell: (change) => withDetail(time(change.time_ms), change.zxid) },
    { title: "Change", cell: (change) => withDetail(change.operation, change.bytes === null ? "" : bytes(change.bytes)) },
    { title: "Node", style: "mono wrap", cell: (change) => nodeLink(change.path) },
    { title: "By", cell: author },
    { title: "", cell: actions },
  ];

  const toggle = (event) => {
    isRecursive = event.target.checked;
    reload();
  };
  const checkbox = element("input", { type: "checkbox", checked: isRecursive && "", "data-key": "recursive", change: toggle });
  const head = [element("label", {}, checkbox, " With descendants"), element("span", { class: "muted detail" }, capitalized(reach))];
  return [
    element("div", { class: "toolbar" }, head),
    changes.length > 0 ? table(columns, changes.reverse()) : note(gaps.length > 0 ? "No known change" : "No change since then"),
    ...gaps.map((gap) => note(capitalized(gap))),
    omitted > 0 && note(`${plural(omitted, "older change")}: see quorate history`),
  ];
}
