// Keeps a user's actions through outages and reloads, and calls them one at a time.
//
// The storage is the only list, and all tabs share it without a lock. Two tabs may send the oldest action at once,
// which its idempotency key makes harmless.

import { AbideError, InvocationError, OutcomeUnknownError, RefusedError } from "./errors.js";
import { invalid, isTransient, parseIfValid } from "./errors.js";
import { afterLostAttempt, asAttach, backoff, sleep, stopwatch } from "./http.js";
import { countBytes, randomId, stringify } from "./json.js";
import { isBrowser } from "./slots.js";

/** @import { Transport } from "./http.js" */
/** @import * as types from "./types.js" */

/** Waiting and failed actions of one outbox. */
const ACTIONS_MAX = 100;
/** MiB of JSON in one outbox. Browsers store about 5 MiB for a whole origin. */
const MEBIBYTES_MAX = 1;
/** Characters of an error's message that an action keeps. */
const MESSAGE_CHARS_MAX = 1_000;
/** Characters that `add` reserves for the progress, so that a full storage can still record an attempt. */
const PROGRESS_CHARS_MIN = 64;
/** Time for which a tab leaves an action to the tab that has added or started it. */
const TAKEOVER_MS = 2_000;
const PROGRESS_SUFFIX = ":progress";

/** Marks a part that calls the main handler of a workflow. JSON omits it, so batches and transactions never send it. */
export const IS_RUN = Symbol();

/** Implements `Outbox` of `types.ts`, which documents the methods. */
export class Outbox {
  #transport;
  #requestOf;
  #store;
  /** @type {types.StoredAction[]} */
  #stored = [];
  /** @type {readonly types.Action[]} */
  #actions = [];
  #changes = new EventTarget();
  /**
   * The unsettled results of the actions that this tab has added.
   * @type {Map<string, PromiseWithResolvers<unknown> & { request: types.IngressRequest }>}
   */
  #results = new Map();
  #isDraining = false;
  /** @type {{ id: string, controller: AbortController, delayedBy?: types.ActionError } | undefined} */
  #delivery;

  /**
   * @param {Transport} transport
   * @param {(call: types.ActionCall, signal?: AbortSignal) => types.IngressRequest} requestOf
   * @param {string} name
   * @param {types.OutboxOptions} options
   */
  constructor(transport, requestOf, name, { storage = findStorage() }) {
    if (typeof name !== "string") throw new TypeError("an outbox needs a name");
    this.#transport = transport;
    this.#requestOf = requestOf;
    this.#store = new ActionStore(storage, name, transport.urls);

    const signal = transport.closed;
    signal.addEventListener("abort", () => this.#rejectResults(signal.reason));
    // A page misses storage events while it is in the back-forward cache.
    for (const type of ["storage", "pageshow"]) globalThis.addEventListener?.(type, () => this.#follow(), { signal });
    this.#drain();
  }

  get actions() {
    return this.#actions;
  }

  /**
   * This is a field, because React calls it without its object.
   * @param {(actions: readonly types.Action[]) => void} listener
   */
  subscribe = (listener) => {
    const notify = () => listener(this.#actions);
    this.#changes.addEventListener("change", notify);
    notify();
    return () => this.#changes.removeEventListener("change", notify);
  };

  /**
   * @param {types.Part<unknown> & { [IS_RUN]?: boolean }} part
   * @param {string} [label]
   */
  add(part, label) {
    if (part instanceof Promise) throw new TypeError("pass the result of `part`; this call has already started");
    if (typeof part?.handler !== "string") throw new TypeError("pass one result of `part`");
    if (this.#transport.closed.aborted) throw new RefusedError("the client is closed", { status: 0 });
    const { service, key, handler, input, [IS_RUN]: isRun } = part;
    const call = { id: randomId(), service, key, handler, input, isRun, label };
    const request = this.#requestOf(call);
    this.#store.add(call);

    const result = Promise.withResolvers();
    // The list reports a failure too, so the caller may ignore this promise.
    result.promise.catch(() => {});
    this.#results.set(call.id, { ...result, request });
    this.#refresh();
    this.#drain();
    return { id: call.id, result: result.promise };
  }

  /** @param {string} id */
  dismiss(id) {
    if (this.#store.load().some((action) => action.id === id && action.progress.error)) this.#store.remove(id);
    this.#refresh();
  }

  clear() {
    this.#store.clear();
    this.#rejectResults(new DOMException("the outbox was cleared", "AbortError"));
    this.#refresh();
  }

  /** @param {unknown} reason */
  #rejectResults(reason) {
    for (const { reject } of this.#results.values()) reject(reason);
    this.#results.clear();
  }

  /** Reads the storage, and reports a change. Returns the oldest waiting action. */
  #refresh() {
    this.#stored = this.#store.load();
    const waiting = new Set(this.#stored.filter(isWaiting).map(({ id }) => id));
    const delivery = this.#delivery;
    if (delivery && !waiting.has(delivery.id)) delivery.controller.abort();
    for (const id of this.#results.keys()) if (!waiting.has(id)) this.#adoptOutcome(id);

    const actions = this.#stored.map(({ id, service, key, handler, input, label, progress: { error } }) => {
      const delayedBy = !error && id === delivery?.id && delivery.delayedBy;
      return { id, service, key, handler, input, label, ...(error && { error }), ...(delayedBy && { delayedBy }) };
    });
    // React renders again whenever it receives another array.
    if (summarize(actions) !== summarize(this.#actions)) {
      this.#actions = actions;
      this.#changes.dispatchEvent(new Event("change"));
    }
    // A listener may have changed the list.
    return this.#stored.find(isWaiting);
  }

  /** Shows the changes of another tab, and sends its actions if it makes no progress. It may have been closed. */
  #follow() {
    const id = this.#refresh()?.id;
    if (id) setTimeout(() => this.#stored.find(isWaiting)?.id === id && this.#drain(), TAKEOVER_MS);
  }

  /**
   * Settles the result of an action that another tab has ended. An attach cannot run an action that was cleared.
   * @param {string} id
   */
  #adoptOutcome(id) {
    const result = this.#takeResult(id);
    if (!result) return;
    const { error, isRefused } = this.#store.progressOf(id);
    if (error && isRefused) return result.reject(new RefusedError(error.message, error));
    const attached = this.#transport.request(asAttach(result.request));
    attached.then(result.resolve, (failure) => result.reject(afterLostAttempt(failure, result.request)));
  }

  /** @param {string} id */
  #takeResult(id) {
    const result = this.#results.get(id);
    this.#results.delete(id);
    return result;
  }

  async #drain() {
    if (this.#isDraining) return;
    this.#isDraining = true;
    try {
      for (let action; (action = this.#refresh()) && !this.#transport.closed.aborted; ) await this.#deliver(action);
    } finally {
      this.#isDraining = false;
    }
  }

  /**
   * Calls an action until it has an outcome, it stops waiting, or the client is closed.
   * @param {types.StoredAction} action
   */
  async #deliver(action) {
    const { id } = action;
    // The listeners share the `input` of `action`, and their changes to it must not reach the request.
    const call = this.#store.readCall(id) ?? action;
    const controller = this.#transport.begin(undefined);
    const { signal } = controller;
    this.#delivery = { id, controller };
    /** Measures the time since the first attempt that may have run. @type {(() => number) | undefined} */
    let retryAge;

    for (let failures = 1; !signal.aborted; failures++) {
      // The record precedes the attempt, because the page may be closed before the response arrives.
      const { sentAt, isRepeated } = this.#store.progressOf(id);
      if (sentAt !== undefined) retryAge ??= stopwatch(sentAt);
      const progress = { sentAt: Date.now() - (retryAge?.() ?? 0), isRepeated: retryAge !== undefined };
      if (!isRepeated) this.#store.setProgress(id, progress);
      const age = stopwatch();

      try {
        // The outbox repeats the request itself, so that each attempt follows a check of the storage.
        const value = await this.#transport.request({ ...this.#requestOf(call, signal), attempts: 1, retryAge });
        this.#store.remove(id);
        this.#takeResult(id)?.resolve(value);
        break;
      } catch (failure) {
        this.#refresh();
        if (signal.aborted) break;
        const mayHaveRun = this.#store.progressOf(id).isRepeated;
        const error = mayHaveRun ? afterLostAttempt(failure, { idempotencyKey: id }) : failure;
        const cause = causeOf(error);
        if (isFinal(cause)) {
          this.#store.setProgress(id, { error: describe(error), isRefused: error instanceof RefusedError });
          this.#takeResult(id)?.reject(error);
          break;
        }

        if (error instanceof OutcomeUnknownError) retryAge ??= age;
        else this.#store.setProgress(id, {});
        this.#delivery.delayedBy = describe(error);
        this.#refresh();
        await sleep(backoff(failures, cause), signal).catch(() => {});
        this.#refresh();
      }
    }
    controller.abort();
    this.#delivery = undefined;
    // The list is current before the author's code continues with the result.
    this.#refresh();
  }
}

/**
 * The items of one outbox in a `Storage`.
 *
 * Each action has two items: its call, and its progress. Only `add` writes the call, so a tab that has not yet seen a
 * removal cannot bring the action back.
 */
class ActionStore {
  #storage;
  #prefix;
  #urls;
  /** The progress that a full storage has refused. @type {Map<string, types.ActionProgress>} */
  #unstored = new Map();
  /**
   * The calls of the latest `load`, with the sizes of their JSON. A call never changes, so it is parsed once.
   * @type {Map<string, { call: types.StoredAction, bytes: number }>}
   */
  #parsed = new Map();

  /**
   * @param {types.OutboxStorage | undefined} storage
   * @param {string} name
   * @param {readonly string[]} urls
   */
  constructor(storage, name, urls) {
    this.#storage = storage;
    // The quotes keep one name from being the prefix of another.
    this.#prefix = `abide.outbox:${stringify(name)}:`;
    this.#urls = urls;
  }

  /** Returns this cluster's actions, oldest first. It skips damaged items. */
  load() {
    /** @type {types.StoredAction[]} */
    const actions = [];
    const earlier = this.#parsed;
    this.#parsed = new Map();
    for (const id of this.#listIds()) {
      const parsed = earlier.get(id) ?? this.#parse(id);
      if (!parsed) continue;
      this.#parsed.set(id, parsed);
      if (this.#isOwn(parsed.call)) actions.push({ ...parsed.call, progress: this.progressOf(id) });
    }
    // Two tabs may have chosen the same position.
    return actions.sort((a, b) => a.position - b.position || (a.id < b.id ? -1 : 1));
  }

  /** @param {types.ActionCall} call */
  add({ id, ...call }) {
    if (!this.#storage) throw new RefusedError("the outbox has no storage, or the browser blocks it", { status: 507 });
    if (this.#urls.length === 0) throw invalid("outside of a page, an outbox needs an absolute `url`");
    const actions = this.load();
    if (actions.length >= ACTIONS_MAX) {
      throw new RefusedError(`the outbox is full: it holds at most ${ACTIONS_MAX} unsent actions`, { status: 429 });
    }
    const text = String(stringify({ ...call, urls: this.#urls, position: (actions.at(-1)?.position ?? 0) + 1 }));
    let bytes = countBytes(text + JSON.stringify(actions.map(({ progress }) => progress)));
    for (const action of actions) bytes += this.#parsed.get(action.id)?.bytes ?? 0;
    if (bytes > MEBIBYTES_MAX * 2 ** 20) {
      throw new RefusedError(`this is too large for the outbox: it holds ${MEBIBYTES_MAX} MiB in all`, { status: 413 });
    }

    try {
      this.#storage.setItem(this.#prefix + id, text);
      this.#writeProgress(id, {});
    } catch (cause) {
      this.remove(id);
      throw new RefusedError("the storage of the outbox is full or blocked", { status: 507, cause });
    }
  }

  /**
   * Returns a copy of a call that no list shares.
   * @param {string} id
   */
  readCall(id) {
    return this.#parse(id)?.call;
  }

  /**
   * @param {string} id
   * @returns {types.ActionProgress}
   */
  progressOf(id) {
    const text = this.#storage?.getItem(this.#prefix + id + PROGRESS_SUFFIX) ?? "{}";
    // With a damaged record, the action may have run at any time.
    return this.#unstored.get(id) ?? parseIfValid(text) ?? { sentAt: 0 };
  }

  /**
   * @param {string} id
   * @param {types.ActionProgress} progress
   */
  setProgress(id, progress) {
    try {
      this.#writeProgress(id, progress);
      this.#unstored.delete(id);
    } catch {
      // An error may not fit. After a reload, the action is then repeated with its key.
      this.#unstored.set(id, progress);
    }
  }

  /** @param {string} id */
  remove(id) {
    this.#storage?.removeItem(this.#prefix + id);
    this.#storage?.removeItem(this.#prefix + id + PROGRESS_SUFFIX);
    this.#unstored.delete(id);
  }

  /** Removes this cluster's actions, and all damaged items. */
  clear() {
    for (const id of this.#listIds()) {
      const call = this.readCall(id);
      if (!call || this.#isOwn(call)) this.remove(id);
    }
  }

  /** Also removes the progress that a tab has written after another removed the action. */
  #listIds() {
    const storage = this.#storage;
    const keys = Array.from({ length: storage?.length ?? 0 }, (_, index) => storage?.key(index) ?? "");
    const names = keys.filter((key) => key.startsWith(this.#prefix)).map((key) => key.slice(this.#prefix.length));
    const ids = new Set(names.filter((name) => !name.endsWith(PROGRESS_SUFFIX)));
    for (const name of names) {
      const id = name.replace(PROGRESS_SUFFIX, "");
      if (ids.has(id)) continue;
      if (storage?.getItem(this.#prefix + id) === null) this.remove(id);
      else ids.add(id);
    }
    return ids;
  }

  /**
   * Returns `undefined` for a damaged item.
   * @param {string} id
   */
  #parse(id) {
    const text = this.#storage?.getItem(this.#prefix + id) ?? undefined;
    const call = /** @type {types.StoredAction | undefined} */ (parseIfValid(text));
    if (!Array.isArray(call?.urls) || !Number.isInteger(call.position)) return undefined;
    return { call: { ...call, id }, bytes: countBytes(text) };
  }

  /**
   * One origin may serve several clusters. One common node suffices, because a deploy may change the list.
   * @param {types.StoredAction} call
   */
  #isOwn({ urls }) {
    return urls.some((url) => this.#urls.includes(url));
  }

  /**
   * @param {string} id
   * @param {types.ActionProgress} progress
   */
  #writeProgress(id, progress) {
    this.#storage?.setItem(this.#prefix + id + PROGRESS_SUFFIX, JSON.stringify(progress).padEnd(PROGRESS_CHARS_MIN));
  }
}

/** Returns the page's `localStorage`, unless the browser blocks it. That of a server would be shared by all users. */
function findStorage() {
  try {
    return (isBrowser() && localStorage) || undefined;
  } catch {
    return undefined;
  }
}

/**
 * Returns a text that changes whenever the list does. An id stands for its call, which may be large and never changes.
 * @param {readonly types.Action[]} actions
 */
function summarize(actions) {
  return JSON.stringify(actions.map(({ id, error, delayedBy }) => [id, error, delayedBy]));
}

/** @param {types.StoredAction} action */
function isWaiting(action) {
  return !action.progress.error;
}

/**
 * Returns the error of the last attempt, which `afterLostAttempt` may have wrapped.
 * @param {unknown} error
 */
function causeOf(error) {
  return error instanceof OutcomeUnknownError && error.cause instanceof AbideError ? error.cause : error;
}

/**
 * Returns whether an error ends its action. An action waits for a sign-in: after a 401, a proxy's redirect, or an error
 * of the `token` function.
 * @param {unknown} error
 */
function isFinal(error) {
  if (error instanceof RefusedError && (error.status === 401 || error.status < 400)) return false;
  return error instanceof AbideError && !isTransient(error);
}

/**
 * @param {unknown} error
 * @returns {types.ActionError}
 */
function describe(error) {
  const cause = causeOf(error);
  const { status = 0, code } = cause instanceof AbideError ? cause : {};
  const isExpired = cause !== error && cause instanceof InvocationError;
  const text = cause instanceof Error ? cause.message : String(cause);
  const message = isExpired ? "the response was lost, and no result is stored any more" : text;
  const isUnknown = error instanceof OutcomeUnknownError || (error instanceof InvocationError && error.isWithheld);
  return { message: message.slice(0, MESSAGE_CHARS_MAX), status, code, isUnknown };
}
