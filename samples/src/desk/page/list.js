// The list of tickets. Live queries supply its keys and its count, and each row watches its own ticket. The client
// carries all of them on one connection.

import { find, showError } from "./dom.js";

/** @import { DeskClient, TicketSummary } from "./types.js" */

/** @type {Map<string, { item: HTMLElement, watch: AbortController }>} */
const rows = new Map();

/**
 * Shows the newest page of the tickets of one customer, or of all customers.
 * @param {DeskClient} client @param {string | undefined} customer
 */
export async function followTickets(client, customer) {
  const pages = customer
    ? client.index("Ticket", "by_customer", "customer,opened_at").watch({ eq: [customer], order: "desc" })
    : client.index("Ticket", "by_opened_at", "opened_at").watch({ order: "desc" });
  for await (const { hits } of pages) showTickets(client, hits.map((hit) => hit.key));
}

/** @param {DeskClient} client @param {string | undefined} customer */
export async function followOpenCount(client, customer) {
  const byStatus = client.index("Ticket", "by_status", "status,customer");
  const counts = byStatus.watchCount(customer ? { eq: ["open", customer] } : { eq: ["open"] });
  for await (const { count } of counts) find("#open-count").textContent = `${count} open`;
}

/** @param {DeskClient} client @param {string[]} keys */
function showTickets(client, keys) {
  for (const [key, { item, watch }] of rows) {
    if (keys.includes(key)) continue;
    watch.abort();
    item.remove();
    rows.delete(key);
  }
  const list = find("#tickets");
  keys.forEach((key, index) => {
    if (rows.has(key)) return;
    const template = /** @type {HTMLTemplateElement} */ (find("#row"));
    const item = find("li", document.importNode(template.content, true));
    const watch = new AbortController();
    item.hidden = true;
    find("a", item).setAttribute("href", `#${key}`);
    list.insertBefore(item, list.children[index] ?? null);
    rows.set(key, { item, watch });
    watchRow(client, key, item, watch.signal).catch(showError);
  });
  markSelected();
}

export function markSelected() {
  for (const [key, { item }] of rows) find("a", item).ariaCurrent = String(location.hash === `#${key}`);
}

/** @param {DeskClient} client @param {string} key @param {HTMLElement} item @param {AbortSignal} signal */
async function watchRow(client, key, item, signal) {
  for await (const { value: summary, error } of client.object("Ticket", key).watch("summary", undefined, { signal })) {
    if (error) showError(error);
    item.hidden = !summary;
    if (!summary) continue;
    const { text, tone } = badgeOf(summary);
    find("strong", item).textContent = summary.subject;
    find("small", item).textContent = summary.customer_name;
    Object.assign(find(".badge", item), { textContent: text, className: `badge ${tone}` });
  }
}

/** @param {TicketSummary} summary */
function badgeOf({ refund, is_closed }) {
  if (refund?.status === "requested") return { text: "Needs approval", tone: "warning" };
  return is_closed ? { text: "Closed", tone: "" } : { text: "Open", tone: "good" };
}
