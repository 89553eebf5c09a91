// The chat page. It follows a room with a stream and a watch, and changes it with idempotent calls.

/** @typedef {{ room: string, number: number, from: string, text: string }} Message */

const RETRY_MS = 1000;
const REQUEST_TIMEOUT_MS = 10_000;
/** Maximum messages that wait to be sent. */
const OUTBOX_MAX = 100;
/** The history follows new messages while it is scrolled to within this many pixels of its end. */
const FOLLOW_PX = 60;
/** The offset of a stream's oldest entry. */
const OLDEST = "-1";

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
/** The position after the last shown message. */
let offset = OLDEST;
/** The open connections by handler. @type {Map<string, EventSource>} */
const sources = new Map();
/** Unacknowledged texts, oldest first. @type {string[]} */
const outbox = [];

/** @param {string} path */
const url = (path) => `/Room/${encodeURIComponent(room)}/${path}`;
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
  const isLive = sources.get("history")?.readyState === EventSource.OPEN;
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

/**
 * Calls a handler until the node accepts or refuses it. All tries share one idempotency key, so the handler runs once.
 * @param {string} handler
 * @param {unknown} argument
 * @returns {Promise<boolean>} Whether the call succeeded. The page shows the reason of a refusal.
 */
async function call(handler, argument) {
  // `crypto.randomUUID` is missing on plain HTTP outside of loopback.
  const key = crypto.getRandomValues(new Uint32Array(4)).join("-");
  const request = { method: "POST", headers: { "content-type": "application/json", "idempotency-key": key } };
  for (;;) {
    try {
      const signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS);
      const response = await fetch(url(handler), { ...request, body: JSON.stringify(argument), signal });
      if (response.ok) return true;
      // A handler's own error is stored under the key, so a retry would only repeat it.
      const failure = await response.json().catch(() => ({}));
      if (failure.source === "invocation" || (response.status < 500 && ![408, 429].includes(response.status))) {
        errorLabel.textContent = failure.message ?? `The node answered ${response.status}.`;
        return false;
      }
    } catch {
      // The outcome is unknown.
    }
    errorLabel.textContent = "The node does not answer. Retrying…";
    await pause();
    errorLabel.textContent = "";
  }
}

/**
 * Opens an event source. The browser reconnects after a broken connection, but gives up after a status other than 200.
 * @param {string} handler
 * @param {string} query
 * @param {() => unknown} reopen Runs a moment after the browser has given up.
 */
function open(handler, query, reopen) {
  sources.get(handler)?.close();
  const source = new EventSource(url(handler + query));
  sources.set(handler, source);
  source.addEventListener("open", showStatus);
  source.addEventListener("error", async () => {
    showStatus();
    if (source.readyState !== EventSource.CLOSED) return;
    await pause();
    if (sources.get(handler) === source) reopen();
  });
  return source;
}

function followHistory() {
  const source = open("history", `?offset=${offset}&live=sse`, async () => {
    // `EventSource` hides the status. 410 means that the room's log was replaced, for example with the data folder.
    const signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS);
    const response = await fetch(url(`history?offset=${offset}`), { signal }).catch(() => null);
    if (sources.get("history") !== source) return;
    if (response?.status === 410) {
      offset = OLDEST;
      messageList.replaceChildren();
    }
    followHistory();
  });
  source.addEventListener("data", (event) => {
    offset = event.lastEventId;
    showMessages(JSON.parse(event.data));
  });
}

function watchMembers() {
  open("members", "", watchMembers).addEventListener("message", (event) => {
    /** @type {string[]} */
    const names = JSON.parse(event.data);
    find("members", HTMLElement).replaceChildren(...names.map((name) => element("li", name)));
  });
}

/** Connects only a visible page, because all tabs share six HTTP/1.1 connections per origin. */
function connect() {
  for (const source of sources.values()) source.close();
  sources.clear();
  if (!member || document.hidden) return;
  followHistory();
  watchMembers();
  showStatus();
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
  const isMember = await call("join", name);
  joinForm.inert = false;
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
  scroller.scrollTop = scroller.scrollHeight;
  showStatus();
  if (outbox.length === 1) drainOutbox();
});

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
