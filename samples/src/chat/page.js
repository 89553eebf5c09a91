// The chat page. It follows a room with a stream, a watch and presence, and changes it with calls.

import { AbideError, Client, InvocationError } from "/abide/index.js";

/** @import { Member, Room } from "/abide/index.js" */
/** @typedef {{ room: string, number: number, from: string, text: string }} Message */
/** @typedef {Member<string, { is_typing: boolean }>} Presence */

const RETRY_MS = 1000;
/** A person counts as typing for this long after a key. */
const TYPING_MS = 4000;
/** Maximum messages that wait to be sent. */
const OUTBOX_MAX = 100;
/** The history follows new messages while it is scrolled to within this many pixels of its end. */
const FOLLOW_PX = 60;
const NAME_LIST = new Intl.ListFormat("en");

/**
 * @template {HTMLElement} T
 * @param {string} id
 * @param {new () => T} type
 * @returns {T}
 */
function find(id, type) {
  const found = document.getElementById(id);
  if (!(found instanceof type)) throw new Error(`the page has no ${type.name} #${id}`);
  return found;
}

const joinForm = find("join", HTMLFormElement);
const joinButton = find("enter", HTMLButtonElement);
const nameInput = find("name", HTMLInputElement);
const roomInput = find("room", HTMLInputElement);
const textInput = find("text", HTMLInputElement);
const statusLabel = find("status", HTMLElement);
const errorLabel = find("error", HTMLElement);
const scroller = find("history", HTMLElement);
const messageList = find("messages", HTMLElement);

/** The joined room and the member's name. Both are empty before joining. */
let room = "";
let member = "";
/** The position after the last shown message. @type {string | undefined} */
let offset;
/** The names of all members, whether they are online or not. @type {string[]} */
let names = [];
/** The pages that show the room now. @type {Presence[]} */
let presences = [];
/** This page among them. @type {Room<unknown, unknown> | undefined} */
let presence;
/** @type {ReturnType<typeof setTimeout> | undefined} */
let typingTimer;
/** Ends the stream, the watch and the presence. */
let connection = new AbortController();
let isLive = false;
/** Unacknowledged texts, oldest first. @type {string[]} */
const outbox = [];

const client = new Client({
  // A message waits for a stopped node as long as the page is open.
  attempts: Infinity,
  onConnection(state) {
    isLive = state === "live";
    showStatus();
    showPeople();
  },
});

const target = () => client.object("Room", room);
const pause = () => new Promise((resolve) => setTimeout(resolve, RETRY_MS));

/**
 * Creates an element. Its content is never parsed as HTML.
 * @param {string} tag
 * @param {...(string | Node)} content
 */
function element(tag, ...content) {
  const created = document.createElement(tag);
  created.append(...content);
  return created;
}

function showStatus() {
  statusLabel.classList.toggle("live", isLive);
  statusLabel.textContent = (isLive ? "Live" : "Connecting") + (outbox.length > 0 ? `, sending ${outbox.length}` : "");
}

/** @param {Message[]} messages */
function showMessages(messages) {
  const follows = scroller.scrollHeight - scroller.scrollTop - scroller.clientHeight < FOLLOW_PX;
  for (const message of messages) {
    const item = element("li", element("b", message.from), element("p", message.text));
    item.setAttribute("value", String(message.number));
    item.classList.toggle("own", message.from === member);
    messageList.append(item);
  }
  if (follows) scroller.scrollTop = scroller.scrollHeight;
}

/** A person has one presence for each tab, and briefly two after a reload. The page shows each name once. */
function showPeople() {
  // Without a connection, the last list may be long outdated.
  const current = isLive ? presences : [];
  const online = new Set(current.map(({ info }) => info));
  const items = names.map((name) => {
    const item = element("li", name);
    item.classList.toggle("online", online.has(name));
    if (isLive) item.title = online.has(name) ? "Online" : "Away";
    return item;
  });
  find("members", HTMLElement).replaceChildren(...items);

  // Another client may send any JSON as its value.
  const typing = new Set(current.filter(({ value }) => value?.is_typing === true).map(({ info }) => info));
  typing.delete(member);
  const verb = typing.size === 1 ? "is" : "are";
  find("typing", HTMLElement).textContent = typing.size > 0 ? `${NAME_LIST.format(typing)} ${verb} typing…` : "";
}

/** @param {unknown} error */
function showError(error) {
  errorLabel.textContent = error instanceof Error ? error.message : String(error);
}

/**
 * Calls a handler until the node accepts or refuses it. The client's retries run the handler once.
 * @param {string} handler
 * @param {unknown} argument
 * @returns {Promise<boolean>} Whether the call succeeded. The page shows the reason of a refusal.
 */
async function call(handler, argument) {
  try {
    await target().call(handler, argument);
    return true;
  } catch (error) {
    showError(error);
    return false;
  }
}

/** @param {AbortSignal} signal */
async function followHistory(signal) {
  while (!signal.aborted) {
    try {
      for await (const batch of target().stream("history", { offset, signal })) {
        offset = batch.offset;
        showMessages(/** @type {Message[]} */ (batch.entries));
      }
      return;
    } catch (error) {
      // 410 means that the room's log was replaced, for example with the data folder.
      if (!(error instanceof AbideError && error.status === 410)) throw error;
      offset = undefined;
      messageList.replaceChildren();
    }
  }
}

/** @param {AbortSignal} signal */
async function watchMembers(signal) {
  for await (const { value, error } of target().watch("members", undefined, { signal })) {
    if (error) showError(error);
    else names = /** @type {string[]} */ (value);
    showPeople();
  }
}

/** @param {AbortSignal} signal */
async function stayOnline(signal) {
  while (!signal.aborted) {
    presence = target().join("online", { is_typing: false }, { argument: member, signal });
    try {
      for await (const members of presence) {
        presences = /** @type {Presence[]} */ (members);
        showPeople();
      }
      return;
    } catch (error) {
      // The person has left the room, for example in another tab.
      if (!(error instanceof InvocationError)) throw error;
      presences = [];
      showPeople();
    }

    // That tab may join again.
    do await pause();
    while (!names.includes(member) && !signal.aborted);
  }
}

/** @param {boolean} isTyping */
function reportTyping(isTyping) {
  presence?.set({ is_typing: isTyping });
  clearTimeout(typingTimer);
  if (isTyping) typingTimer = setTimeout(() => reportTyping(false), TYPING_MS);
}

/** Connects only a visible page, because all tabs share six HTTP/1.1 connections per origin. A hidden one is away. */
function connect() {
  connection.abort();
  if (!member || document.hidden) return;

  connection = new AbortController();
  for (const follow of [followHistory, watchMembers, stayOnline]) follow(connection.signal).catch(showError);
}

/** Sends one message at a time, so that retries cannot reorder them. */
async function drainOutbox() {
  while (outbox.length > 0) {
    const isSent = await call("say", { from: member, text: outbox[0] });
    if (!isSent) textInput.value ||= outbox[0];
    outbox.shift();
    showStatus();
  }
}

joinForm.addEventListener("submit", async (event) => {
  event.preventDefault();
  const name = nameInput.value.trim();
  room = roomInput.value;
  errorLabel.textContent = "";
  joinForm.inert = true;
  joinButton.textContent = "Joining…";
  const isMember = await call("join", name);
  joinForm.inert = false;
  joinButton.textContent = "Join";
  if (!isMember) return;
  member = name;
  sessionStorage.setItem("member", member);
  history.replaceState(null, "", `?${new URLSearchParams({ room })}`);
  document.title = find("title", HTMLElement).textContent = `#${room}`;
  joinForm.hidden = true;
  find("chat", HTMLElement).hidden = false;
  textInput.focus();
  connect();
});

find("say", HTMLFormElement).addEventListener("submit", (event) => {
  event.preventDefault();
  const isFull = outbox.length >= OUTBOX_MAX;
  errorLabel.textContent = isFull ? `${OUTBOX_MAX} messages are waiting. Send this one later.` : "";
  if (isFull) return;
  outbox.push(textInput.value);
  textInput.value = "";
  reportTyping(false);
  scroller.scrollTop = scroller.scrollHeight;
  showStatus();
  if (outbox.length === 1) drainOutbox();
});

textInput.addEventListener("input", () => reportTyping(textInput.value !== ""));

find("leave", HTMLElement).addEventListener("click", async () => {
  if (!(await call("leave", member))) return;
  sessionStorage.removeItem("member");
  location.reload();
});

document.addEventListener("visibilitychange", connect);
// The outbox is only in memory.
addEventListener("beforeunload", (event) => {
  if (outbox.length > 0) event.preventDefault();
});

roomInput.value = new URLSearchParams(location.search).get("room") ?? roomInput.value;
nameInput.value = sessionStorage.getItem("member") ?? "";
if (nameInput.value) joinForm.requestSubmit();
