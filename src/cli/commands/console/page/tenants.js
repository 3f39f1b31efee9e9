// The table of tenants below the members. It exists only while tenants are on.

import { Poller, call } from "./api.js";
import { byId, element, failure, fill, note, silentNote, table } from "./dom.js";
import { bytes, count } from "./format.js";

const POLL_MS = 5000;
/** The share of a quota from which the usage is highlighted. */
const NEARLY_FULL = 0.9;

const marked = (isWarning, text) => element("span", { class: isWarning && "warning" }, text);

const usage = (used, limit, format) =>
  limit === null ? format(used) : marked(used >= NEARLY_FULL * limit, `${format(used)} of ${format(limit)}`);

const COLUMNS = [
  { title: "Tenant", cell: (tenant) => tenant.name },
  { title: "Path", style: "mono", cell: (tenant) => tenant.path },
  { title: "Mode", cell: ({ mode }) => marked(mode === "report", mode) },
  { title: "Nodes", style: "number", cell: (tenant) => usage(tenant.nodes, tenant.quota.nodes, count) },
  { title: "Data", style: "number", cell: (tenant) => usage(tenant.bytes, tenant.quota.bytes, bytes) },
  { title: "Refused", style: "number", cell: (tenant) => count(tenant.refusals) },
  { title: "Over quota", style: "number", cell: (tenant) => count(tenant.quotaRefusals) },
];

const card = byId("tenant-table");

const poller = new Poller(POLL_MS, async (isCurrent) => {
  if (byId("members").hidden) return;
  const { error, tenants, silent } = await call("tenants").catch((error) => ({ error }));
  if (!isCurrent()) return;
  if (error) fill(card, failure("Tenants are not available", error));
  else fill(card, silentNote(silent), tenants.length > 0 ? table(COLUMNS, tenants) : note("Add a tenant with `quorate tenant add`"));
});

/** Shows or hides the table, by the `isolation` of the members' overview. */
export function showTenants(isolation) {
  if (card.hidden === !isolation) return;
  card.hidden = !isolation;
  fill(card, note("Loading…"));
  if (isolation) poller.start();
  else poller.stop();
}
