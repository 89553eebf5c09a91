// Connects the page to the desk. The client retries calls, renews the token, and resumes watches and streams.

import { Client, InvocationError } from "/abide/index.js";
import { clearConversation, showConversation, showUnlessErased } from "./conversation.js";
import { dollars, field, find, onAction, showError } from "./dom.js";
import { followOpenCount, followTickets, markSelected } from "./list.js";
import { fetchToken, signIn, signOut, storedSession } from "./session.js";

/** @import { Session } from "./session.js" */
/** @import { DeskClient } from "./types.js" */

const CONNECTION_STATES = { idle: "", connecting: "Connecting", live: "Live", reconnecting: "Reconnecting" };

/** @param {Session} session */
function start(session) {
  const isAgent = session.role === "agent";
  document.body.className = isAgent ? "agent-view" : "customer-view";
  find("#user-name").textContent = `${session.name} (${session.role})`;
  find("#user").hidden = false;
  find("#sign-in").hidden = true;

  /** @type {DeskClient} */
  const client = new Client({
    token: async () => (await fetchToken(session)).token,
    onConnection: (state) => Object.assign(find("#connection"), { className: state, textContent: CONNECTION_STATES[state] }),
  });
  followSelection(client);
  connectTicketActions(client, isAgent);
  const customer = isAgent ? undefined : session.subject;
  followTickets(client, customer).catch(showError);
  followOpenCount(client, customer).catch(showError);
  if (isAgent) find("#desk").hidden = false;
  else runCustomer(client, session).catch(showError);
}

/** @param {DeskClient} client @param {Session} session */
async function runCustomer(client, session) {
  const customer = client.object("Customer", session.subject);
  const dialog = /** @type {HTMLDialogElement} */ (find("#confirm"));
  onAction("#register", async () => {
    await customer.call("register", { name: session.name, email: field("email").value }).catch(explainTakenAddress);
    field("email").value = "";
  });
  onAction("#new-ticket", async () => {
    location.hash = await customer.call("open", { subject: field("subject").value, text: field("question").value });
    field("subject").value = "";
    field("question").value = "";
  });
  onAction("#erase", async () => dialog.showModal());
  onAction("#confirm-erase", async () => {
    dialog.close();
    await customer.call("erase").catch(showUnlessErased);
  });

  let hadAccount = false;
  for await (const { value: account, error } of customer.watch("account")) {
    if (error) throw error;
    if (hadAccount && !account) {
      find("#notice").textContent = "Your data has been erased.";
      location.hash = "";
    }
    hadAccount = Boolean(account);
    find("#register").hidden = hadAccount;
    find("#desk").hidden = !hadAccount;
    find("#email").textContent = account?.profile.email ?? "";
    find("#refunded").textContent = account ? `Refunded: ${dollars(account.refunded_cents)}` : "";
  }
}

/** @param {unknown} error */
function explainTakenAddress(error) {
  const isTaken = error instanceof InvocationError && error.takenField === "email";
  throw isTaken ? new Error("Another account has this address.") : error;
}

/** Shows the pane that the address names: `#new`, or `#` with the key of a ticket. @param {DeskClient} client */
function followSelection(client) {
  let conversation = new AbortController();
  const show = () => {
    const selected = location.hash.slice(1);
    const isTicket = selected !== "" && selected !== "new";
    conversation.abort();
    conversation = new AbortController();
    find("#error").textContent = "";
    find("#welcome").hidden = selected !== "";
    find("#new-ticket").hidden = selected !== "new";
    find("#conversation").hidden = !isTicket;
    field("text").value = "";
    clearConversation();
    markSelected();
    (isTicket ? find("#subject") : field("subject")).focus();
    if (isTicket) showConversation(client, selected, conversation.signal).catch(showError);
  };
  addEventListener("hashchange", show);
  show();
}

/** @param {DeskClient} client @param {boolean} isAgent */
function connectTicketActions(client, isAgent) {
  const ticket = () => client.object("Ticket", location.hash.slice(1));
  onAction("#approve", () => ticket().call("approve"));
  onAction("#decline", () => ticket().call("decline"));
  onAction("#close", () => ticket().call("close"));
  onAction("#write", async () => {
    const input = field("text");
    // The field keeps the text until the call succeeds, so an error loses nothing.
    input.readOnly = true;
    try {
      await ticket().call(isAgent ? "reply" : "ask", input.value);
      input.value = "";
    } finally {
      input.readOnly = false;
    }
  });
}

onAction("#sign-out", async () => signOut());
onAction("#sign-in", async (event) => {
  const role = /** @type {SubmitEvent} */ (event).submitter?.getAttribute("value") ?? "customer";
  start(await signIn({ name: field("name").value.trim(), role }));
});

const session = storedSession();
if (session) start(session);
else find("#sign-in").hidden = false;
