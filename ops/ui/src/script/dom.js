// Helpers for the other scripts. The node joins all of them into `app.js`, with this file first.
/* exported ROOT, all, byId, create, on, recall, remember, toast */
"use strict";

/** The path of the UI, including that of a proxy. */
const ROOT = document.body.dataset.root ?? "/ui";
const TOAST_MS = 6000;

/**
 * Returns an element of the page's frame.
 * @param {string} id
 */
function byId(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}

/**
 * @param {string} selector
 * @param {ParentNode} [parent]
 */
function all(selector, parent = document) {
  return /** @type {HTMLElement[]} */ ([...parent.querySelectorAll(selector)]);
}

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Partial<HTMLElementTagNameMap[Tag]>} properties
 */
function create(tag, properties) {
  return Object.assign(document.createElement(tag), properties);
}

/**
 * Handles an event for all matches of `selector`, including those that live updates add.
 * @template {keyof DocumentEventMap} Type
 * @param {Type} type
 * @param {string} selector
 * @param {(element: HTMLElement, event: DocumentEventMap[Type]) => unknown} handle
 */
function on(type, selector, handle) {
  document.addEventListener(type, (event) => {
    const element = event.target instanceof Element && event.target.closest(selector);
    if (element instanceof HTMLElement && !event.defaultPrevented) handle(element, event);
  });
}

/**
 * @param {"localStorage" | "sessionStorage"} storage
 * @param {string} name
 */
function recall(storage, name) {
  try {
    return window[storage].getItem(`abide-${name}`) ?? "";
  } catch {
    return "";
  }
}

/**
 * @param {"localStorage" | "sessionStorage"} storage
 * @param {string} name
 * @param {string} value
 */
function remember(storage, name, value) {
  try {
    window[storage].setItem(`abide-${name}`, value);
  } catch {
    // The UI also works if storage is full or forbidden.
  }
}

/** @param {string} text */
function toast(text) {
  const message = create("p", { textContent: text });
  byId("toast").replaceChildren(message);
  setTimeout(() => message.remove(), TOAST_MS);
}
