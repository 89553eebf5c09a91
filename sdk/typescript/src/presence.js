// Keeps a member in a room. The live connection joins and carries the lists, and short requests carry the values.

import { AbideError, RefusedError, endsSubscriptions } from "./errors.js";
import { RESPONSE_TIMEOUT_MS, backoff } from "./http.js";
import { countBytes, parse, randomId, stringify } from "./json.js";

/** @import { ClientParts, LiveEvent, Member, Subscription } from "./types.js" */

/** The limit of the ingress for the JSON of a value. */
const VALUE_BYTES_MAX = 1 << 10;
/** A member sends at most 30 values a second. */
const SEND_INTERVAL_MS = 1_000 / 30;
/** A node drops a member after 30 s without a request, which leaves time to repeat a failed renewal. */
const RENEW_INTERVAL_MS = 10_000;
const UNKNOWN_MEMBER = 404;

/**
 * Returns whether a node accepts a value of this size.
 * @param {string | undefined} json
 */
export function fitsInValue(json) {
  return countBytes(json) <= VALUE_BYTES_MAX;
}

/** Implements `Room` of `types.ts`, which documents the methods. */
export class Room {
  #operation;
  #sender;
  /** @type {string | undefined} */
  #id;
  /** @type {Map<string, Member<unknown, unknown>>} */
  #members = new Map();
  #isUnread = false;
  /** @type {AbideError | undefined} */
  #refusal;
  #wake = () => {};
  /** The generator queues concurrent reads. */
  #lists = this.#read();

  /**
   * @param {ClientParts} parts
   * @param {{ join: string, argument: unknown, value: unknown }} request
   * @param {AbortSignal | undefined} signal
   */
  constructor(parts, { join, argument, value }, signal) {
    const request = { join, argument, secret: randomId(), sequence: 0, value: copyValue(value) };
    this.#operation = parts.transport.begin(signal);
    this.#sender = new ValueSender(parts, request, this.#operation.signal, (error) => this.#end(error));
    /** @type {Subscription} */
    const subscription = {
      request,
      growthBytes: VALUE_BYTES_MAX,
      onOpen: () => this.#sender.noteJoin(),
      // A browser delays the timers of a hidden tab by up to a minute, but not its network events.
      onTraffic: () => this.#sender.sendIfDue(),
      onEvent: (_, event) => this.#apply(event),
      onEnd: (error) => this.#end(error),
    };

    if (this.#operation.signal.aborted) return;
    this.#operation.signal.addEventListener("abort", () => {
      parts.live.remove(subscription);
      this.#wake();
    });
    try {
      parts.live.add(subscription);
    } catch (error) {
      this.leave();
      throw error;
    }
  }

  get id() {
    return this.#id;
  }

  /** @param {unknown} value */
  set(value) {
    this.#sender.set(copyValue(value));
  }

  leave() {
    this.#operation.abort();
  }

  next() {
    return this.#lists.next();
  }

  return() {
    this.leave();
    return this.#lists.return();
  }

  [Symbol.asyncIterator]() {
    return this;
  }

  /** @param {LiveEvent} event */
  #apply({ me, isWhole, changed, left }) {
    this.#id = me;
    if (isWhole) this.#members.clear();
    for (const id of left) this.#members.delete(id);
    for (const member of changed) this.#members.set(member.id, member);

    this.#isUnread = true;
    this.#wake();
    this.#sender.noteAdmission();
  }

  /** @param {AbideError | undefined} error */
  #end(error) {
    this.#refusal = error;
    this.leave();
  }

  /** @returns {AsyncGenerator<Member<unknown, unknown>[], void, void>} */
  async *#read() {
    while (!this.#operation.signal.aborted) {
      if (this.#isUnread) {
        this.#isUnread = false;
        yield [...this.#members.values()];
      } else {
        await new Promise((resolve) => (this.#wake = () => resolve(undefined)));
      }
    }
    if (this.#refusal) throw this.#refusal;
  }
}

/** Sends the newest value of a member, one request at a time, and renews the member's lease. */
class ValueSender {
  #parts;
  #request;
  #signal;
  #onRefusal;
  /**
   * Only an admitted member sends, because a node would answer any other with 404.
   * @type {"outside" | "joining" | "admitted"}
   */
  #stage = "outside";
  /** The sequence of the last join or acknowledged value, and the time at which its request began. */
  #delivered = { sequence: 0, at: 0 };
  #notBefore = 0;
  #failures = 0;
  /** @type {AbortController | undefined} */
  #inFlight;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #timer;

  /**
   * @param {ClientParts} parts
   * @param {{ join: string, secret: string, sequence: number, value: unknown }} request The subscription's request.
   * `set` updates it, so that each new connection joins with the newest value.
   * @param {AbortSignal} signal Aborts when the member leaves.
   * @param {(error: AbideError) => void} onRefusal
   */
  constructor(parts, request, signal, onRefusal) {
    this.#parts = parts;
    this.#request = request;
    this.#signal = signal;
    this.#onRefusal = onRefusal;
    signal.addEventListener("abort", () => clearTimeout(this.#timer));
  }

  /** @param {unknown} value */
  set(value) {
    if (stringify(value) === stringify(this.#request.value)) return;
    this.#request.value = value;
    this.#request.sequence++;
    this.sendIfDue();
  }

  /** A join carries the newest value. It replaces a request in flight, whose node may have frozen. */
  noteJoin() {
    this.#stage = "joining";
    this.#delivered = { sequence: this.#request.sequence, at: performance.now() };
    this.#notBefore = this.#delivered.at + SEND_INTERVAL_MS;
    this.#inFlight?.abort();
    this.#inFlight = undefined;
  }

  noteAdmission() {
    if (this.#stage !== "joining") return;
    this.#stage = "admitted";
    this.sendIfDue();
  }

  /** Starts a request if one is due, and otherwise sets the timer for the next. */
  sendIfDue() {
    clearTimeout(this.#timer);
    if (this.#stage !== "admitted" || this.#inFlight || this.#signal.aborted) return;

    const hasNewValue = this.#request.sequence > this.#delivered.sequence;
    const wantedAt = hasNewValue ? 0 : this.#delivered.at + RENEW_INTERVAL_MS;
    const waitMs = Math.max(wantedAt, this.#notBefore) - performance.now();
    if (waitMs > 0) this.#timer = setTimeout(() => this.sendIfDue(), Math.ceil(waitMs));
    else void this.#send();
  }

  /** Takes no connection slot, because a value is outdated before a long call gives up its own. */
  async #send() {
    const { transport } = this.#parts;
    const { node } = transport;
    const { join, secret, sequence, value } = this.#request;
    const body = stringify({ join, secret, sequence, value });

    const at = performance.now();
    const attempt = transport.begin(this.#signal);
    const timeout = setTimeout(() => attempt.abort(new Error("the node does not respond")), RESPONSE_TIMEOUT_MS);
    this.#inFlight = attempt;
    this.#notBefore = at + SEND_INTERVAL_MS;

    const isCurrent = () => this.#inFlight === attempt && !this.#signal.aborted;
    try {
      await transport.open(node, { method: "POST", path: "/restate/live/set", body }, attempt.signal);
      if (!isCurrent()) return;
      this.#delivered = { sequence, at };
      this.#failures = 0;
    } catch (error) {
      if (!isCurrent()) return;
      this.#handleFailure(node, error);
    } finally {
      clearTimeout(timeout);
      attempt.abort();
    }
    this.#inFlight = undefined;
    this.sendIfDue();
  }

  /**
   * @param {string} node
   * @param {unknown} error A token function may throw anything.
   */
  #handleFailure(node, error) {
    const delayMs = backoff(++this.#failures, error);
    if (error instanceof AbideError && error.status === UNKNOWN_MEMBER) {
      this.#stage = "outside";
      this.#parts.live.reopenIn(delayMs);
    } else if (error instanceof AbideError && endsSubscriptions(error)) {
      this.#onRefusal(error);
    } else {
      if (error instanceof AbideError && error.status !== 429) this.#parts.transport.avoid(node);
      this.#notBefore = performance.now() + delayMs;
    }
  }
}

/**
 * Checks a value, and copies it so that later changes of the caller's object stay out of retries.
 * @param {unknown} value
 */
function copyValue(value) {
  const json = stringify(value) ?? "null";
  if (!fitsInValue(json)) {
    const message = `a member's value has at most ${VALUE_BYTES_MAX} bytes of JSON`;
    throw new RefusedError(message, { status: 413, code: "AB0413" });
  }
  return parse(json);
}
