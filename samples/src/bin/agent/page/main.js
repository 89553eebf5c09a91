// The page keeps no state of its own: the address names the chat, and watches and a stream supply the rest.

import { Client } from "/abide/index.js";
import { element, field, find, onAction, showError } from "./dom.js";
import { Transcript, describe } from "./transcript.js";

/** @import { AgentEvent, ToolCall } from "./transcript.js" */
/** @typedef {{ is_running: boolean, approval: { number: number, call: ToolCall } | null }} Status */

const tenant = new URLSearchParams(location.search).get("tenant") ?? "demo";
const client = new Client({
  onConnection: (state) => (find("#connection").textContent = state === "live" ? "Live" : "Connecting"),
});

/** The titles of the tenant's newest chats, by key. @type {Map<string, string>} */
let titles = new Map();
let key = "";
let following = new AbortController();
/** @type {number | undefined} */
let approvalNumber;

function openChat() {
  if (!location.hash) history.replaceState(null, "", `#${crypto.getRandomValues(new BigUint64Array(1))[0].toString(36)}`);
  key = `${tenant}/${location.hash.slice(1)}`;
  following.abort();
  following = new AbortController();
  find("#transcript").replaceChildren();
  find("#waiting").replaceChildren();
  showStatus({ is_running: false, approval: null });
  showChats();
  followEvents(following.signal).catch(showError);
  followStatus(following.signal).catch(showError);
  followWaiting(following.signal).catch(showError);
}

/** @param {AbortSignal} signal */
async function followEvents(signal) {
  const transcript = new Transcript(find("#transcript"));
  for await (const { entries } of client.object("Agent", key).stream("events", { signal })) {
    for (const event of entries) transcript.add(/** @type {AgentEvent} */ (event));
  }
}

/** @param {AbortSignal} signal */
async function followStatus(signal) {
  for await (const { value, error } of client.object("Agent", key).watch("status", undefined, { signal })) {
    if (error) showError(error);
    else showStatus(/** @type {Status} */ (value));
  }
}

/** @param {AbortSignal} signal */
async function followWaiting(signal) {
  for await (const { value, error } of client.object("Chat", key).watch("waiting", undefined, { signal })) {
    if (error) showError(error);
    else find("#waiting").replaceChildren(.../** @type {string[]} */ (value).map((text) => element("p", "question", text)));
  }
}

/** @param {Status} status */
function showStatus({ is_running, approval }) {
  find("#stop").hidden = !is_running;
  find("#approval").hidden = !approval;
  find("#approval-call").textContent = approval && describe(approval.call);
  approvalNumber = approval?.number;
}

async function followChats() {
  const index = client.index("Chat", "by_tenant", "tenant,asked_at,title");
  for await (const { hits } of index.watch({ eq: [tenant], order: "desc" })) {
    titles = new Map(hits.map((hit) => [hit.key, String(hit.values[2])]));
    showChats();
  }
}

function showChats() {
  const links = [...titles].map(([chat, title]) =>
    Object.assign(element("a", "", title), { href: `#${chat.slice(tenant.length + 1)}`, ariaCurrent: String(chat === key) }),
  );
  find("#chats").replaceChildren(...links);
  find("#welcome").hidden = titles.has(key);
  find("#rename").hidden = !titles.has(key);
  if (document.activeElement !== field("title")) field("title").value = titles.get(key) ?? "";
}

async function followBudget() {
  for await (const { value, error } of client.object("Budget", tenant).watch("usage", undefined)) {
    if (error) throw error;
    const { used, limit } = /** @type {{ used: number, limit: number }} */ (value);
    find("#budget-text").textContent = `${tenant}: ${used.toLocaleString("en")} of ${limit.toLocaleString("en")} tokens`;
    Object.assign(find("#budget"), { max: limit, value: used });
  }
}

async function showModel() {
  const model = /** @type {{ name: string, is_scripted: boolean }} */ (await (await fetch("/page/model.json")).json());
  const scripted = "The model is a script. Set MODEL_URL to use a real one.";
  find("#model").textContent = `${model.is_scripted ? scripted : `Model: ${model.name}.`} The tools only pretend.`;
}

async function submitQuestion() {
  const question = field("question").value;
  field("question").value = "";
  try {
    await client.object("Chat", key).call("ask", question);
  } catch (error) {
    field("question").value ||= question;
    throw error;
  }
}

/** @param {boolean} is_approved */
function decide(is_approved) {
  return client.object("Agent", key).call("decide", { number: approvalNumber, is_approved });
}

onAction(find("#ask"), submitQuestion);
onAction(find("#rename"), () => client.object("Chat", key).call("rename", field("title").value));
onAction(find("#stop"), () => client.object("Agent", key).call("stop", undefined));
onAction(find("#approve"), () => decide(true));
onAction(find("#decline"), () => decide(false));
onAction(find("#new"), async () => (location.hash = ""));
for (const example of document.querySelectorAll("#welcome button")) {
  onAction(example, () => client.object("Chat", key).call("ask", example.textContent));
}
addEventListener("hashchange", openChat);
openChat();
for (const start of [followChats, followBudget, showModel]) start().catch(showError);
