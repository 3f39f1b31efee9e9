// The dialogs that write: edit, delete and undo. Deleting and undoing apply a plan that the program has shown before.

import { Latest, about, call } from "./api.js";
import { editable, toBase64 } from "./data.js";
import { byId, element, fill, note, table, toast } from "./dom.js";
import { capitalized, count, visible } from "./format.js";

const dialog = byId("change");

/** Opens the dialog. `submit` returns the message for its success; if it throws, the dialog stays open. */
function open(title, content, confirm, submit, hasEdits = () => false) {
  const error = element("p", { class: "bad", role: "alert" });
  const cancel = element("button", { type: "button", click: () => dialog.close() }, "Cancel");
  const onSubmit = async (event) => {
    event.preventDefault();
    if (confirm.disabled || form.ariaBusy === "true") return;
    form.ariaBusy = "true";
    try {
      toast(await submit());
      if (form.isConnected) dialog.close();
    } catch (failure) {
      error.textContent = visible(capitalized(failure.message));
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
    [error.textContent, cancel.textContent] = ["Your changes are not saved. Discard them?", "Discard"];
    (document.activeElement === cancel ? form.querySelector("textarea") : cancel).focus();
  };
  dialog.replaceChildren(form);
  dialog.showModal();
  // The focus begins in a field or on Cancel, so that a stray Enter deletes nothing.
  (form.querySelector("textarea, input") ?? cancel).focus();
}

export async function edit(path, format, onChange) {
  const node = await call("node", { path }).catch((error) => toast(error.message));
  if (!node) return;
  if (node.data === null) return toast("You may not read this node");

  const { text, description, encode } = editable(node, format);
  const saveOnCtrlEnter = (event) => event.key === "Enter" && (event.ctrlKey || event.metaKey) && field.form.requestSubmit();
  const field = element("textarea", { "aria-label": "Data", spellcheck: "false", keydown: saveOnCtrlEnter });
  field.value = text;

  const hint = `Version ${node.stat.version}, as ${description}. Ctrl+Enter saves, unless the node has changed meanwhile.`;
  const save = async () => {
    const edited = await encode(field.value);
    const stat = await call("edit", { path, data: toBase64(edited), mzxid: node.stat.mzxid });
    onChange();
    return `Saved version ${stat.version} of ${path}`;
  };
  const content = [field, element("p", { class: "muted" }, hint)];
  open(`Edit ${path}`, content, element("button", { class: "primary" }, "Save"), save, () => field.value !== text);
}

const STEP_COLUMNS = [
  { title: "Change", cell: (step) => step.action },
  { title: "Node", style: "mono wrap", cell: (step) => step.path },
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
  open(`Delete ${path}`, preview.place, preview.button, () => preview.apply(onChange));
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
  open(`Undo changes of ${path}`, [element("div", { class: "toolbar" }, controls), preview.place], preview.button, () => preview.apply(onChange));
  if (to) compare();
}
