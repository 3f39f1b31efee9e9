// The dialogs that write: edit, delete and undo. Deleting and undoing apply a plan that the program has shown before.

import { Latest, about, call } from "./api.js";
import { editable, toBase64 } from "./data.js";
import { byId, element, fill, note, table, toast } from "./dom.js";
import { capitalized, count, visible, visibleLines, visibleName } from "./format.js";

const dialog = byId("change");
/** Number of the editor's lines with invisible characters that are shown with escapes. */
const INVISIBLE_LINES_MAX = 5;

/** Opens the dialog. `submit` returns the message for its success; if it throws, the dialog stays open.
 *  A dialog that is open already stays as it is, since it may hold typed text. */
function open(title, content, confirm, submit, hasEdits = () => false) {
  if (dialog.open) return;
  const error = element("p", { class: "bad", role: "alert" });
  const ask = () => ([error.textContent, cancel.textContent] = ["Your changes are not saved. Discard them?", "Discard"]);
  const onCancel = () => (hasEdits() && cancel.textContent === "Cancel" ? ask() : dialog.close());
  const cancel = element("button", { type: "button", click: onCancel }, "Cancel");
  const onSubmit = async (event) => {
    event.preventDefault();
    if (confirm.disabled || form.ariaBusy === "true") return;
    form.ariaBusy = "true";
    try {
      toast(await submit());
      if (form.isConnected) dialog.close();
    } catch (failure) {
      [error.textContent, cancel.textContent] = [visible(capitalized(failure.message)), "Cancel"];
      // A write goes on after its dialog was closed.
      if (!dialog.open || !form.isConnected) toast(failure.message);
      if (confirm.disabled) cancel.focus();
    }
    form.ariaBusy = "false";
  };

  const heading = element("h1", { id: "change-title" }, visible(title));
  const buttons = element("div", { class: "buttons" }, element("span", { class: "muted" }, visible(`On ${about.ensemble}`)), cancel, confirm);
  const onInput = () => ([error.textContent, cancel.textContent] = ["", "Cancel"]);
  const form = element("form", { submit: onSubmit, input: onInput }, heading, content, error, buttons);

  // The key is intercepted, since browsers let a page refuse the event `cancel` only once.
  dialog.onkeydown = (event) => {
    if (event.key !== "Escape" || !hasEdits()) return;
    event.preventDefault();
    ask();
    (document.activeElement === cancel ? form.querySelector("textarea") : cancel).focus();
  };
  window.onbeforeunload = (event) => {
    if (dialog.open && hasEdits()) event.preventDefault();
  };
  dialog.replaceChildren(form);
  dialog.showModal();
  // The focus begins in a field or on Cancel, so that a stray Enter deletes nothing.
  (form.querySelector("textarea, input") ?? cancel).focus();
}

/** Returns the lines of the editor in which it hides characters, with escapes for these. */
function invisibleLines(text) {
  const lines = text.split("\n");
  const shown = visibleLines(text).split("\n").flatMap((line, index) => (line === lines[index] ? [] : [`${index + 1}: ${line}`]));
  return shown.length > 0 && [note("These lines have invisible characters:"), element("pre", {}, shown.slice(0, INVISIBLE_LINES_MAX).join("\n"))];
}

export async function edit(path, format, onChange) {
  // After a conflict, this is the node that the user has been shown beside their text.
  let node = await call("node", { path }).catch((error) => toast(error.message));
  if (!node) return;
  if (node.data === null) return toast("You may not read this node");

  const { text, description, encode } = editable(node, format);
  const [invisible, theirs] = [element("div", { id: "invisible" }), element("div", { id: "theirs" })];
  const saveOnCtrlEnter = (event) => event.key === "Enter" && (event.ctrlKey || event.metaKey) && field.form.requestSubmit();
  const showInvisible = () => fill(invisible, invisibleLines(field.value));
  const field = element("textarea", { "aria-label": "Data", spellcheck: "false", keydown: saveOnCtrlEnter, input: showInvisible });
  field.value = text;
  showInvisible();

  const button = element("button", { class: "primary" }, "Save");
  const onConflict = async () => {
    const current = await call("node", { path });
    if (current.data === null) throw new Error("the node has changed, and you may no longer read it");
    node = current;
    const value = element("pre", { tabindex: 0 }, visibleLines(editable(node, format).text));
    fill(theirs, element("h2", {}, `Version ${node.stat.version}, on the server`), value);
    button.textContent = "Save mine";
    throw new Error("the node has changed since it was read, so nothing was written. Saving again replaces the value shown here");
  };
  const save = async () => {
    // What was typed during the request would be lost when the dialog closes.
    field.readOnly = true;
    try {
      const data = toBase64(await encode(field.value));
      const stat = await call("edit", { path, data, mzxid: node.stat.mzxid });
      onChange();
      return `Saved version ${stat.version} of ${visibleName(path)}`;
    } catch (error) {
      if (error.isConflict) await onConflict();
      throw error;
    } finally {
      field.readOnly = false;
    }
  };

  const hint = `Version ${node.stat.version}, as ${description}. Ctrl+Enter saves, unless the node has changed meanwhile.`;
  const content = [field, element("p", { class: "muted" }, hint), invisible, theirs];
  open(`Edit ${visibleName(path)}`, content, button, save, () => field.value !== text);
}

const STEP_COLUMNS = [
  { title: "Change", cell: (step) => step.action },
  { title: "Node", style: "mono wrap", cell: (step) => visibleName(step.path) },
  { title: "", style: "muted wrap", cell: (step) => step.detail },
];

/** The preview of a plan, and the button that applies it. */
class Preview {
  #loads = new Latest();
  #confirmation;
  #reload;
  place = element("div", { class: "card", tabindex: 0, role: "region", "aria-label": "Preview", hidden: "" });

  constructor(label) {
    this.button = element("button", { class: "danger", disabled: "" }, label);
  }

  clear() {
    this.#loads.begin();
    this.button.disabled = this.place.hidden = true;
  }

  async load(name, parameters) {
    this.clear();
    const isCurrent = this.#loads.begin();
    this.place.hidden = false;
    fill(this.place, note("Reading…"));
    const preview = await call(name, parameters).catch((error) => ({ error }));
    if (!isCurrent()) return;
    if (preview.error) return fill(this.place, element("p", { class: "note bad" }, visible(capitalized(preview.error.message))));

    const { plan, summary, detail, warnings, risks, steps, omitted } = preview;
    const warning = (text) => element("span", { class: "warning" }, visible(capitalized(text)));
    const update = () => (this.button.disabled = plan === null || (risks.length > 0 && !accept.checked));
    const accept = element("input", { type: "checkbox", change: update });
    fill(
      this.place,
      note(
        element("strong", {}, capitalized(summary)),
        capitalized(detail),
        [...warnings, ...risks].map(warning),
        risks.length > 0 && plan !== null && element("label", { class: "warning" }, accept, " Write it anyway"),
      ),
      steps.length > 0 && table(STEP_COLUMNS, steps),
      omitted > 0 && note(`and ${count(omitted)} more`),
    );
    this.#confirmation = () => ({ plan, acceptsRisks: accept.checked });
    this.#reload = () => this.load(name, parameters);
    update();
  }

  /** Applies the plan. `onChange` learns whether all of it was applied: a failure may leave a part. */
  async apply(onChange) {
    const result = await call("apply", this.#confirmation()).catch((error) => ({ error }));
    onChange(!result.error);
    if (!result.error) return capitalized(result.summary);

    // A plan can be applied only once, so show what there is to do now.
    this.#reload();
    throw result.error;
  }
}

export function remove(path, onChange) {
  const preview = new Preview("Delete");
  open(`Delete ${visibleName(path)}`, preview.place, preview.button, () => preview.apply(onChange));
  preview.load("plan-delete", { path });
}

/** Opens the dialog for a subtree. With a time or zxid `to`, it shows the difference at once. */
export function undo(path, to, onChange) {
  const preview = new Preview("Write back");
  const compare = () => preview.load("plan-undo", { path, to: field.value });
  const onKey = (event) => {
    if (event.key !== "Enter") return;
    event.preventDefault();
    compare();
  };
  const placeholder = "10m, 03:00 in UTC, a date, or a zxid";
  const field = element("input", { size: 34, placeholder, value: to, keydown: onKey, input: () => preview.clear() });

  const controls = [element("label", {}, "Back to ", field), element("button", { type: "button", click: compare }, "Show the difference")];
  open(`Undo changes of ${visibleName(path)}`, [element("div", { class: "toolbar" }, controls), preview.place], preview.button, () => preview.apply(onChange));
  if (to) compare();
}
