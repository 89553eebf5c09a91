// Shares the six connections that a browser opens to an address over HTTP/1.1.
//
// A call may take days, and the browser would queue all other requests meanwhile. Long calls therefore take turns: one
// drops its connection, and later attaches to its invocation.

/** Requests in flight. The live connection and the probes need the other two connections. */
const REQUESTS_MAX = 4;
/** Time for which a call keeps its connection while others wait, and for which it then pauses. */
export const TURN_MS = 2_000;

export class ConnectionSlots {
  #isLimited;
  /** @type {Set<AbortSignal>} */
  #holders = new Set();
  /** @type {Set<{ isRepeat: boolean, grant: () => void }>} */
  #waiters = new Set();

  /** @param {string[]} urls */
  constructor(urls) {
    // Browsers use HTTP/2 only with TLS.
    this.#isLimited = isBrowser() && urls.some((url) => url.startsWith("http:"));
  }

  /** A page cannot see the protocol of a proxy with TLS. An unanswered probe beside many requests suggests HTTP/1.1. */
  noteUnansweredProbe() {
    this.#isLimited ||= isBrowser() && this.#holders.size > REQUESTS_MAX;
  }

  /**
   * Waits for a slot, and holds it until `signal` aborts.
   * @param {AbortSignal} signal
   * @param {boolean} isRepeat Such a request waits for new ones, which are probably short.
   * @returns {Promise<unknown>}
   */
  acquire(signal, isRepeat) {
    return new Promise((resolve, reject) => {
      signal.throwIfAborted();
      const waiter = { isRepeat, grant: () => resolve(this.#holders.add(signal)) };
      signal.addEventListener("abort", () => {
        this.#waiters.delete(waiter);
        this.#holders.delete(signal);
        this.#grantNext();
        reject(signal.reason);
      });
      this.#waiters.add(waiter);
      this.#grantNext();
    });
  }

  /**
   * Returns whether a holder should give up its slot. The oldest one stays, so that its probes detect a frozen node.
   * @param {AbortSignal} signal
   */
  shouldYield(signal) {
    const [oldest] = this.#holders;
    return this.#waiters.size > 0 && signal !== oldest;
  }

  #grantNext() {
    if (this.#isLimited && this.#holders.size >= REQUESTS_MAX) return;
    const waiters = [...this.#waiters];
    const next = waiters.find(({ isRepeat }) => !isRepeat) ?? waiters[0];
    if (!next) return;
    this.#waiters.delete(next);
    next.grant();
  }
}

function isBrowser() {
  return globalThis.location !== undefined;
}
