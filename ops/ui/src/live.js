// Keeps a page up to date, and writes times as people read them. Every page works without it.
"use strict";

const main = document.getElementById("main");
const told = document.getElementById("live");

// Times: in the time zone of whoever looks, all of it when the pointer rests on them.

const clock = new Intl.DateTimeFormat(undefined, { timeStyle: "medium" });
const short = new Intl.DateTimeFormat(undefined, { timeStyle: "short" });
const day = new Intl.DateTimeFormat(undefined, { month: "short", day: "numeric" });
const whole = new Intl.DateTimeFormat(undefined, { dateStyle: "full", timeStyle: "long" });

function span(ms) {
  const seconds = Math.floor(ms / 1000);
  const two = (large, unit, small, sub) => large + unit + (small && large < 10 ? " " + small + sub : "");
  if (seconds >= 86400) return two(Math.floor(seconds / 86400), "d", Math.floor(seconds / 3600) % 24, "h");
  if (seconds >= 3600) return two(Math.floor(seconds / 3600), "h", Math.floor(seconds / 60) % 60, "m");
  if (seconds >= 60) return two(Math.floor(seconds / 60), "m", seconds % 60, "s");
  return seconds + "s";
}

function write(time, now) {
  const at = new Date(time.dateTime);
  const today = at.toDateString() === new Date(now).toDateString();
  const left = at - now;
  switch (time.dataset.as) {
    case "ago": return left > 0 ? "just now" : span(-left) + " ago";
    case "due": return left <= 0 ? "now" : left < 90000 ? "in " + span(left)
      : "at " + (today ? "" : day.format(at) + ", ") + short.format(at);
    default: return clock.format(at);
  }
}

function tick() {
  const now = Date.now();
  for (const time of document.querySelectorAll("time[data-as]")) {
    const text = write(time, now);
    if (time.textContent !== text) time.textContent = text;
    if (!time.dataset.whole) time.title = time.dataset.whole = whole.format(new Date(time.dateTime));
  }
}

// The page: what has changed is put in place, the rest is not touched, so that scrolling, focus, selections and what is open stay.

const isBusy = (node) => node.contains(document.activeElement) && document.activeElement.matches("input, select, textarea");

function renew(old, fresh) {
  if (old.nodeType !== fresh.nodeType || old.nodeName !== fresh.nodeName) return old.replaceWith(fresh);
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.nodeValue !== fresh.nodeValue) old.nodeValue = fresh.nodeValue;
    return;
  }
  // Somebody is about to answer a question, or to write.
  if ((old.matches("details.sure") && old.open) || (old.matches("form") && isBusy(old))) return;
  if (old.matches("time") && old.dateTime === fresh.dateTime && old.dataset.as === fresh.dataset.as) return;
  for (const { name } of [...old.attributes]) {
    if (!fresh.hasAttribute(name) && !(old.matches("details") && name === "open")) old.removeAttribute(name);
  }
  for (const { name, value } of [...fresh.attributes]) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  const known = new Map([...old.children].filter((child) => child.id).map((child) => [child.id, child]));
  let place = old.firstChild;
  for (const child of [...fresh.childNodes]) {
    const same = child.id && known.get(child.id);
    if (same) {
      if (same === place) place = place.nextSibling; else old.insertBefore(same, place);
      renew(same, child);
    } else if (place && !place.id && !child.id) {
      const next = place.nextSibling;
      renew(place, child);
      place = next;
    } else {
      old.insertBefore(child, place);
    }
  }
  while (place) {
    const next = place.nextSibling;
    place.remove();
    place = next;
  }
}

// What changed while the pointer rests on a button or a link, or while text is selected, waits: nothing moves under a click.

let waiting = null;
let moved = 0;

// Neither does what somebody has written: a new line above a form may put another one in its place.
const isWritten = () => [...main.querySelectorAll("input:not([type=hidden]), textarea")]
  .some((field) => field.value !== field.defaultValue);

function settle() {
  const aims = Date.now() - moved < 2000 && main.querySelector("a:hover, button:hover, summary:hover");
  if (waiting === null || aims || isWritten() || !getSelection().isCollapsed) return;
  const fresh = document.createElement("main");
  fresh.innerHTML = waiting;
  waiting = null;
  for (const { name, value } of main.attributes) fresh.setAttribute(name, value);
  renew(main, fresh);
  tick();
}

// Browsers keep six connections to a host, and tabs are many: only a page that is seen listens.

let source = null;

function listen() {
  if (document.hidden || !main.dataset.live) {
    if (source) source.close();
    source = null;
    return;
  }
  if (source) return;
  source = new EventSource(main.dataset.live);
  source.onopen = () => say("live", false);
  source.onmessage = (event) => { waiting = JSON.parse(event.data); settle(); };
  source.onerror = () => say("Lost the connection, reconnecting…", true);
}

function say(text, stale) {
  told.textContent = text;
  document.documentElement.classList.toggle("stale", stale);
}

document.addEventListener("visibilitychange", listen);
document.addEventListener("pointermove", () => { moved = Date.now(); }, { passive: true });
document.addEventListener("pointerout", () => setTimeout(settle, 50));
document.addEventListener("keydown", (event) => {
  if (event.key === "/" && !event.target.matches("input, select, textarea")) {
    event.preventDefault();
    document.querySelector(".find input").focus();
  }
  if (event.key === "Escape") for (const open of document.querySelectorAll("details.sure[open]")) open.open = false;
});
setInterval(() => { tick(); settle(); }, 1000);
tick();
listen();
