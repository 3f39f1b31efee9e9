// The selected node: its data, stat and ACL, and the tabs for sizes, watchers and history.

import { Latest, about, call } from "./api.js";
import { rememberSizes } from "./branches.js";
import * as changes from "./changes.js";
import { FORMATS, dataView, detectFormat, fromBase64 } from "./data.js";
import { bar, byId, choices, element, failure, fill, nodeLink, note, table, toast } from "./dom.js";
import { bytes, childPath, count, plural, subtreeSize, time, visible, visibleName } from "./format.js";
import { historyPanel } from "./history.js";
import { lockSection } from "./lock.js";
import { CLIENT_COLUMNS, sessionTable } from "./sessions.js";

/** A held arrow key passes many nodes, of which only the last is worth a request. */
const SETTLE_MS = 80;
const TABS = { node: "Node", sizes: "Sizes", watchers: "Watchers", history: "History" };
const PERMISSIONS = { c: "create", d: "delete", r: "read", w: "write", a: "admin" };

let path = "/";
let tab = "node";
/** The format that the user has chosen for this node; `undefined` for the one that suits the data. */
let format;
/** Changes to the next format, while data is shown. */
let cycleFormat;
let listeners;
const loads = new Latest();

/** Sets the functions `changed` and `deleted`, which are called after a write. */
export const listen = (given) => (listeners = given);

function facts(title, style, entries) {
  const entry = ([name, ...value]) => [element("dt", {}, name), element("dd", {}, ...value)];
  const list = entries ? element("dl", { class: style }, entries.flatMap(entry)) : note("You may not read it");
  return element("section", {}, element("h2", {}, title), list);
}

function statEntries(stat) {
  const zxid = (text) => element("span", { class: "mono muted" }, ` ${text}`);
  const owner = stat.ephemeralOwner;
  return [
    ["Created", `${time(stat.ctime)} UTC`, zxid(stat.czxid)],
    ["Modified", `${time(stat.mtime)} UTC`, zxid(stat.mzxid)],
    ["Children", count(stat.numChildren), element("span", { class: "muted" }, ", last changed by"), zxid(stat.pzxid)],
    ["Versions", `data ${stat.version}, children ${stat.cversion}, ACL ${stat.aversion}`],
    ["Owner", owner ? element("a", { class: "mono", href: `#sessions/${owner}` }, owner) : "none, not ephemeral"],
  ];
}

const aclEntry = ({ scheme, id, permissions }) => [
  element("span", { class: "mono" }, visible(`${scheme}:${id}`)),
  [...permissions].map((letter) => PERMISSIONS[letter]).join(", ") || "nothing",
];

function dataSection(node) {
  const stored = fromBase64(node.data);
  const data = node.unpacked === null ? stored : fromBase64(node.unpacked);
  const section = element("section", { tabindex: -1 });
  const draw = (chosen) => {
    format = chosen;
    const shown = format ?? detectFormat(data);
    const names = Object.keys(FORMATS);
    cycleFormat = () => draw(names[(names.indexOf(shown) + 1) % names.length]);

    const packing = data !== stored && ` of gzip, ${shown === "hex" ? "as stored" : `unpacked to ${bytes(data.length)}`}`;
    const size = element("span", { class: "muted" }, bytes(stored.length), packing);
    const view = dataView(shown === "hex" ? stored : data, shown);
    const formats = element("span", { class: "actions" }, choices("Format", FORMATS, shown, draw));
    fill(section, element("div", { class: "toolbar" }, element("h2", {}, "Data"), size, formats), view);
  };
  draw(format);
  return section;
}

async function nodePanel(of, isCurrent) {
  const { data, unpacked, stat, acl } = await call("node", { path: of });
  if (!isCurrent()) return [];
  return [
    lockSection(of, stat),
    data === null ? failure("No permission", new Error("the ACL hides the data; see --auth-file and --sasl-user")) : dataSection({ data, unpacked }),
    element("div", { class: "facts" }, facts("Stat", "", stat && statEntries(stat)), facts("ACL", "acl", acl?.map(aclEntry))),
  ];
}

async function sizesPanel(of, isCurrent, isConfirmed = false) {
  const sizes = await call("sizes", { path: of, isConfirmed });
  if (!sizes.children) {
    const measure = element("button", { click: () => load((...given) => sizesPanel(...given, true)) }, "Measure");
    return element("div", { class: "toolbar" }, `${plural(sizes.nodes, "node")}. Measuring their bytes reads every one.`, measure);
  }

  rememberSizes(of, sizes);
  const columns = [
    { title: "Largest children", style: "mono wrap", cell: (child) => nodeLink(childPath(of, child.name), child.name) },
    { title: "Nodes", style: "number", cell: (child) => `${child.isPartial ? "≥ " : ""}${count(child.nodes)}` },
    { title: "Data", style: "number", cell: subtreeSize },
    { title: "Share", cell: (child) => bar(child.bytes / sizes.bytes) },
  ];
  const total = `${sizes.isPartial ? "At least " : ""}${plural(sizes.nodes, "node")} with ${bytes(sizes.bytes)} of data`;
  return [note(visible([total, ...sizes.remarks].join("; "))), sizes.children.length > 0 && table(columns, sizes.children.slice(0, 100))];
}

async function watchersPanel(of) {
  return sessionTable(await call("watchers", { path: of }), CLIENT_COLUMNS, "No session watches this node");
}

const PANELS = {
  node: [nodePanel, "Cannot read the node"],
  sizes: [sizesPanel, "No sizes"],
  watchers: [watchersPanel, "Watchers are not available"],
  history: [(of) => historyPanel(of, { reload: () => load(), undo }), "History is not available"],
};

async function load(panel = PANELS[tab][0]) {
  const isCurrent = loads.begin();
  const place = byId("node-panel");
  cycleFormat = undefined;
  fill(byId("node-tabs"), choices("Panel", TABS, tab, showTab));
  place.setAttribute("aria-busy", "true");
  await new Promise((resume) => setTimeout(resume, SETTLE_MS));
  if (!isCurrent()) return;

  // A quick reply replaces the old content without a flicker.
  const slow = setTimeout(() => isCurrent() && fill(place, note("Loading…")), 250);
  const content = await panel(path, isCurrent).catch((error) => failure(PANELS[tab][1], error));
  clearTimeout(slow);
  if (!isCurrent()) return;
  fill(place, content);
  place.setAttribute("aria-busy", "false");
}

function showTab(chosen) {
  tab = chosen;
  load();
}

export function show(selected) {
  if (selected !== path) format = undefined;
  path = selected;
  byId("node-path").textContent = visibleName(path);
  load();
}

/** Returns an action that needs `--write`. Its argument is the path, which stays the same while its dialog is open. */
function writing(action) {
  return (of = path, ...more) =>
    about.isWritable ? action(of, ...more) : toast("The console is read-only. Start it with --write to change nodes");
}

const edit = writing((of) => changes.edit(of, format, listeners.changed));
const remove = writing((of) => changes.remove(of, (isComplete) => (isComplete ? listeners.deleted(of) : listeners.changed())));
const undo = writing((of, to) => changes.undo(of, to, listeners.changed));

export const keys = {
  ...Object.fromEntries(Object.keys(TABS).map((name) => [name[0], () => showTab(name)])),
  f: () => cycleFormat?.(),
  e: edit,
  d: remove,
  u: undo,
};

if (about.isWritable) {
  const button = ([label, key]) => element("button", { click: () => keys[key]() }, `${label} `, element("kbd", {}, key));
  fill(byId("node-actions"), [["Edit", "e"], ["Delete", "d"], ["Undo", "u"]].map(button));
}
