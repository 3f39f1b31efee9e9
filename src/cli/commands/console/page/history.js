// The changes of a node, or of its subtree.

import { about, call } from "./api.js";
import { element, linkButton, nodeLink, note, table, toast } from "./dom.js";
import { bytes, capitalized, time, visible } from "./format.js";
import { sessionLink, userNames } from "./sessions.js";
import { showValues } from "./values.js";

/** A deleted node is found in the history of its parent, so descendants are included at first. */
let isRecursive = true;
let isDeletionsOnly = false;
/** The number of changes that each click on "Show older changes" adds. */
const PAGE_ROWS = 200;
/** The node whose history was shown last, and its number of rows. */
let shown = {};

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
  if (shown.path !== path) shown = { path, limit: PAGE_ROWS };
  const { changes, isCut, reach, gaps } = await call("history", { path, isRecursive, isDeletionsOnly, limit: shown.limit });
  const undoChange = async (change, top) => {
    const point = await call("undo-point", { path: top, zxid: change.zxid }).catch((error) => toast(error.message));
    if (point) undo(point.path, point.to);
  };
  const undoButton = (label, change, top) => element("div", {}, linkButton(label, () => undoChange(change, top), `${label} ${change.zxid}`));

  // A deletion that has stopped halfway has left this node, so no row stands for all of it.
  const isPart = (change) => change.operation === "delete" && undonePath(change, changes).length > path.length;
  const actions = (change) => [
    change.operation !== "setAcl" && element("div", {}, linkButton("Values…", () => showValues(change), `values ${change.zxid}`)),
    about.isWritable && undoButton("Undo…", change, undonePath(change, changes)),
    about.isWritable && isPart(change) && undoButton("Undo for all…", change, path),
  ];
  const columns = [
    { title: "Time, UTC", cell: (change) => withDetail(time(change.time_ms), change.zxid) },
    { title: "Change", cell: (change) => withDetail(change.operation, change.bytes === null ? "" : bytes(change.bytes)) },
    { title: "Node", style: "mono wrap", cell: (change) => nodeLink(change.path) },
    { title: "By", cell: author },
    { title: "", cell: actions },
  ];

  const option = (label, isChecked, set) => {
    const change = (event) => {
      set(event.target.checked);
      reload();
    };
    return element("label", {}, element("input", { type: "checkbox", checked: isChecked && "", "data-key": label, change }), ` ${label}`);
  };
  const showOlder = () => {
    shown.limit += PAGE_ROWS;
    reload();
  };
  const head = [
    option("With descendants", isRecursive, (isChecked) => (isRecursive = isChecked)),
    option("Only deletions", isDeletionsOnly, (isChecked) => (isDeletionsOnly = isChecked)),
    element("span", { class: "muted detail" }, capitalized(reach)),
  ];
  const kind = isDeletionsOnly ? "deletion" : "change";
  return [
    element("div", { class: "toolbar" }, head),
    changes.length > 0 ? table(columns, changes.reverse()) : note(gaps.length > 0 ? `No known ${kind}` : `No ${kind} since then`),
    ...gaps.map((gap) => note(capitalized(gap))),
    isCut && note(linkButton("Show older changes", showOlder)),
  ];
}
