// Carries all watches, streams and rooms of a client on one response. A change of the set reopens it.

import { AbideError, endsSubscriptions, errorOf, invalid, isTransient } from "./errors.js";
import { readEvents } from "./events.js";
import { RESPONSE_TIMEOUT_MS, TYPED_QUERIES, backoff, connectionLost } from "./http.js";
import { countBytes, parse, stringify } from "./json.js";

/** @import { Transport } from "./http.js" */
/** @import { ClientOptions, ConnectionState, LiveEvent, Subscription } from "./types.js" */

/** The limits of the ingress for one request. */
const SUBSCRIPTIONS_MAX = 256;
const BODY_BYTES_MAX = 256 << 10;
/** Room for a subscription's id and later positions. */
const SUBSCRIPTION_OVERHEAD_BYTES = 128;
/** Subscriptions that begin within this time share one opening. */
const ADD_DELAY_MS = 10;
/** A removal only saves traffic, so it can wait for further changes. */
const REMOVE_DELAY_MS = 1_000;
/** Time for a new connection to deliver results, so that constant changes cannot starve it. */
const OPEN_MIN_MS = 100;
/** A connection that lasted this long resets the backoff. */
const STABLE_MS = 5_000;
/** Heartbeat intervals of silence after which the connection counts as dead. */
const SILENT_INTERVALS_MAX = 2;

/**
 * @typedef {object} Connection
 * @property {AbortController} controller
 * @property {string} node
 * @property {Map<string, Subscription>} subscriptions The subscriptions that it still serves, by id.
 * @property {number | undefined} openedAt The time of its first event.
 */

export class LiveConnection {
  #transport;
  #onConnection;
  /** @type {Map<Subscription, { bytes: number, failures: number }>} */
  #subscriptions = new Map();
  /** @type {Connection | undefined} */
  #connection;
  /** @type {ConnectionState} */
  #state = "idle";
  #failures = 0;
  /** @type {ReturnType<typeof setTimeout> | undefined} */
  #timer;
  #reopenAt = Infinity;
  #notBefore = 0;

  /**
   * @param {Transport} transport
   * @param {ClientOptions["onConnection"]} onConnection
   */
  constructor(transport, onConnection) {
    this.#transport = transport;
    this.#onConnection = onConnection;
  }

  /**
   * @param {Subscription} subscription
   * @throws {AbideError} if the ingress would refuse the whole connection because of it.
   */
  add(subscription) {
    const { request, growthBytes = 0 } = subscription;
    const bytes = countBytes(stringify(request)) + growthBytes + SUBSCRIPTION_OVERHEAD_BYTES;
    const total = [...this.#subscriptions.values()].reduce((sum, other) => sum + other.bytes, bytes);
    if (this.#subscriptions.size >= SUBSCRIPTIONS_MAX || total > BODY_BYTES_MAX) {
      throw invalid(
        `a client has at most ${SUBSCRIPTIONS_MAX} watches, streams and rooms, of ${BODY_BYTES_MAX} bytes in all`,
      );
    }
    this.#subscriptions.set(subscription, { bytes, failures: 0 });
    if (this.#state === "idle") this.#report("connecting");
    this.reopenIn(ADD_DELAY_MS);
  }

  /**
   * Stops the events of a subscription at once.
   * @param {Subscription} subscription
   */
  remove(subscription) {
    if (!this.#subscriptions.delete(subscription)) return;
    if (this.#subscriptions.size === 0) return this.#stop();
    const served = this.#connection?.subscriptions;
    for (const [id, other] of served ?? []) {
      if (other !== subscription) continue;
      served?.delete(id);
      this.reopenIn(REMOVE_DELAY_MS);
    }
  }

  #stop() {
    this.#disconnect();
    this.#failures = 0;
    this.#notBefore = 0;
    this.#report("idle");
  }

  #disconnect() {
    clearTimeout(this.#timer);
    this.#reopenAt = Infinity;
    this.#connection?.subscriptions.clear();
    this.#connection?.controller.abort();
    this.#connection = undefined;
  }

  /**
   * @param {ConnectionState} state
   * @param {unknown} [cause]
   */
  #report(state, cause) {
    if (state === this.#state) return;
    this.#state = state;
    // An exception of the callback must not interrupt the connection.
    queueMicrotask(() => this.#onConnection?.(state, cause));
  }

  /**
   * Replaces the connection after `ms`, unless that is planned for an earlier time.
   * @param {number} ms
   */
  reopenIn(ms) {
    const now = performance.now();
    const at = Math.max(now + ms, this.#notBefore);
    if (at >= this.#reopenAt) return;
    this.#reopenAt = at;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => {
      this.#reopenAt = Infinity;
      const current = this.#connection;
      const isNew = current && performance.now() < (current.openedAt ?? Infinity) + OPEN_MIN_MS;
      if (isNew) this.reopenIn(OPEN_MIN_MS / 2);
      else void this.#run();
    }, at - now);
  }

  async #run() {
    this.#disconnect();
    // Refused subscriptions come first, so that a quota does not refuse the same ones each time.
    const ordered = [...this.#subscriptions].sort(([, a], [, b]) => b.failures - a.failures);
    /** @type {Connection} */
    const connection = {
      controller: new AbortController(),
      node: this.#transport.node,
      subscriptions: new Map(ordered.map(([subscription], index) => [String(index), subscription])),
      openedAt: undefined,
    };
    this.#connection = connection;
    const error = await this.#read(connection).then(
      () => connectionLost("the node ended the response"),
      (error) => error,
    );
    connection.controller.abort();
    if (this.#connection !== connection) return;
    this.#connection = undefined;
    // The node ends a response that serves nothing. A timer is already set for all other subscriptions.
    if (connection.subscriptions.size === 0) return;
    if (error instanceof AbideError && endsSubscriptions(error)) {
      for (const subscription of connection.subscriptions.values()) this.#end(subscription, error);
    } else {
      this.#retry(connection, error);
    }
  }

  /**
   * @param {Connection} connection
   * @param {unknown} error
   */
  #retry({ node, openedAt }, error) {
    const now = performance.now();
    this.#failures = now - (openedAt ?? now) > STABLE_MS ? 1 : this.#failures + 1;
    if (error instanceof AbideError && error.status !== 429) this.#transport.avoid(node);
    this.#disconnect();
    this.#notBefore = now + backoff(this.#failures, error);
    this.#report("reconnecting", error);
    this.reopenIn(0);
  }

  /** @param {Connection} connection */
  async #read(connection) {
    const { controller, node, subscriptions } = connection;
    let silenceMaxMs = RESPONSE_TIMEOUT_MS;
    /** @type {ReturnType<typeof setTimeout> | undefined} */
    let watchdog;
    const restartWatchdog = () => {
      clearTimeout(watchdog);
      watchdog = setTimeout(() => controller.abort(new Error("the node does not respond")), silenceMaxMs);
    };
    const onBytes = () => {
      restartWatchdog();
      for (const subscription of subscriptions.values()) subscription.onTraffic?.();
    };
    restartWatchdog();
    try {
      for (const subscription of subscriptions.values()) subscription.onOpen?.();
      const body = stringify({ subscriptions: [...subscriptions].map(([id, { request }]) => ({ id, ...request })) });
      const response = await this.#transport.open(
        node,
        { method: "POST", path: "/restate/live", body, headers: TYPED_QUERIES },
        controller.signal,
      );
      try {
        for await (const { name, data } of readEvents(response.body ?? new Blob().stream(), onBytes)) {
          if (this.#connection !== connection) return;
          const event = /** @type {LiveEvent} */ (parse(data));
          if (name === "heartbeat") {
            connection.openedAt ??= performance.now();
            silenceMaxMs = event.intervalMs * SILENT_INTERVALS_MAX;
            restartWatchdog();
          } else {
            this.#dispatch(connection, name, event, data.length);
          }
          this.#reportRecovery();
        }
      } catch (cause) {
        throw connectionLost(cause);
      }
    } finally {
      clearTimeout(watchdog);
    }
  }

  #reportRecovery() {
    if (this.#state === "live" || !this.#connection) return;
    if ([...this.#subscriptions.values()].every(({ failures }) => failures === 0)) this.#report("live");
  }

  /**
   * @param {Connection} connection
   * @param {string} name
   * @param {LiveEvent} event
   * @param {number} length The characters of the event.
   */
  #dispatch({ node, subscriptions }, name, event, length) {
    const subscription = subscriptions.get(event.id);
    const progress = subscription && this.#subscriptions.get(subscription);
    if (!subscription || !progress) return;
    if (name === "end") {
      subscriptions.delete(event.id);
      this.#end(subscription, undefined);
    } else if (name === "error") {
      subscriptions.delete(event.id);
      const error = errorOf(event.error, { status: event.status, retryAfter: event.retryAfter });
      if (!isTransient(error)) return this.#end(subscription, error);
      if (error.status !== 429) this.#transport.avoid(node);
      this.#report("reconnecting", error);
      this.reopenIn(backoff(++progress.failures, error));
    } else {
      progress.failures = 0;
      if (name !== "value" && name !== "failure" && name !== "entries" && name !== "members") return;
      subscription.request.resume = event.resume;
      subscription.onEvent(name, event, length);
    }
  }

  /**
   * @param {Subscription} subscription
   * @param {AbideError | undefined} error
   */
  #end(subscription, error) {
    this.remove(subscription);
    subscription.onEnd(error);
  }
}
