// The part of the tree that is open, as a list of rows. A branch holds one page of children, however many there are.

import { Latest, call } from "./api.js";
import { baseName, childPath, count, parentPath } from "./format.js";

/** The open branches by path. */
const branches = new Map();
let onChange = () => {};

export const listen = (listener) => (onChange = listener);

export const isOpen = (path) => branches.has(path);

export const filterOf = (path) => branches.get(path)?.filter ?? "";

/** Opens a branch, or loads another page of it. `query` may have `filter`, and `offset` or the name to page `around`. */
export async function open(path, query = {}) {
  const branch = branches.get(path) ?? { latest: new Latest(), filter: "" };
  const isCurrent = branch.latest.begin();
  branches.set(path, branch);
  branch.filter = query.filter ?? branch.filter;
  onChange();

  const reply = await call("children", { path, filter: branch.filter, ...query }).catch((error) => ({ error }));
  if (!isCurrent()) return;
  [branch.page, branch.error] = reply.error ? [undefined, reply.error] : [reply, undefined];
  onChange();
  if (branch.page && !branch.hasAskedSizes) measure(path, branch);
}

/** Adds the sizes of the subtrees, if the program finds them cheap. They are a decoration, so a failure shows nothing. */
async function measure(path, branch) {
  branch.hasAskedSizes = true;
  rememberSizes(path, await call("sizes", { path }).catch(() => ({})));
}

export function rememberSizes(path, sizes) {
  if (!sizes.children || !isOpen(path)) return;
  branches.get(path).size = sizes;
  branches.get(path).sizes = new Map(sizes.children.map((child) => [child.name, child]));
  onChange();
}

const isWithin = (path, ancestor) => path === ancestor || path.startsWith(childPath(ancestor, ""));

export function close(path) {
  for (const other of branches.keys()) if (isWithin(other, path)) branches.delete(other);
  onChange();
}

/** Opens the ancestors of a node, each at the page that leads to it. */
export async function reveal(path) {
  const loads = [];
  for (let below = path; below !== "/"; below = parentPath(below)) {
    const [parent, name] = [parentPath(below), baseName(below)];
    const isListed = branches.get(parent)?.page?.children.some((child) => child.name === name);
    if (!isListed) loads.push(open(parent, { filter: "", around: name }));
  }
  if (path === "/" && !isOpen("/")) loads.push(open("/"));
  await Promise.all(loads);
}

export const showsLock = (path) => branches.get(path)?.page?.children.some((child) => child.lock) ?? false;

/** Reads the children of a branch again, if it is open. */
export const refresh = (path) => isOpen(path) && open(path, { offset: branches.get(path).page?.offset, isReload: true });

/** Reads every open branch again. */
export async function reload() {
  for (const branch of branches.values()) branch.hasAskedSizes = false;
  await Promise.all([...branches.keys()].map(refresh));
}

/** Returns the rows. A node's has a `path`; the others have a `text`, and `run` if they are commands. */
export function rows() {
  const root = { name: "/", children: branches.get("/")?.page?.total ?? null };
  return nodeRows("/", root, 0, undefined);
}

function nodeRows(path, node, depth, measured) {
  const branch = branches.get(path);
  const size = node.children === 0 || node.isUnreadable ? node : (branch?.size ?? measured);
  const row = { ...node, key: path, path, depth, size, parent: parentPath(path) };
  return branch ? [row, ...branchRows(path, branch, depth + 1)] : [row];
}

function branchRows(path, { page, error, filter, sizes }, depth) {
  const remark = (key, text, run) => ({ key: `${key} ${path}`, parent: path, depth, text, run });
  if (!page) return [remark("state", error?.message ?? "Loading…")];

  const { offset, matching, total, pageSize, children } = page;
  const end = offset + children.length;
  const turn = (to) => () => open(path, { offset: to });
  const range = (from) => `${count(from + 1)}–${count(Math.min(from + pageSize, matching))} of ${count(matching)}`;
  const back = Math.max(offset - pageSize, 0);
  return [
    filter && remark("filter", `${count(matching)} of ${count(total)} contain “${filter}”. Show all`, () => open(path, { filter: "" })),
    offset > 0 && remark("previous", `Previous: ${range(back)}`, turn(back)),
    ...children.flatMap((child) => nodeRows(childPath(path, child.name), child, depth, sizes?.get(child.name))),
    end < matching && remark("next", `Next: ${range(end)}`, turn(end)),
  ].filter(Boolean);
}
