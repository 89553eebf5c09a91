// Turns subscriptions into async iterators with bounded buffers.

import { errorOf } from "./errors.js";

/** @import { AbideError } from "./errors.js" */
/** @import { Batch, ClientParts, LiveEvent, Subscription, SubscriptionRequest, Update } from "./types.js" */

/** Characters of unread entries at which a stream leaves the connection until its reader catches up. */
const UNREAD_LENGTH_MAX = 4 << 20;

/**
 * Yields the results of a watch. A slow reader skips to the newest one.
 * @param {ClientParts} parts
 * @param {() => SubscriptionRequest} request
 * @param {AbortSignal | undefined} signal
 * @returns {AsyncGenerator<Update<unknown>, void, void>}
 */
export function watch(parts, request, signal) {
  return follow(parts, request, signal, {
    keeps: "newest",
    toItem: (name, { value, error }) =>
      name === "value" ? { value, error: undefined } : { value: undefined, error: errorOf(error, { status: 500 }) },
  });
}

/**
 * Yields the pages or counts of a live query. A slow reader skips to the newest one.
 * @param {ClientParts} parts
 * @param {() => SubscriptionRequest} request
 * @param {AbortSignal | undefined} signal
 * @returns {AsyncGenerator<unknown, void, void>}
 */
export function answers(parts, request, signal) {
  return follow(parts, request, signal, { keeps: "newest", toItem: (_, { value }) => value });
}

/**
 * Yields every entry of a stream once and in order.
 * @param {ClientParts} parts
 * @param {() => SubscriptionRequest} request
 * @param {AbortSignal | undefined} signal
 * @returns {AsyncGenerator<Batch<unknown>, void, void>}
 */
export function stream(parts, request, signal) {
  let wasUpToDate = false;
  return follow(parts, request, signal, {
    keeps: "all",
    toItem(_, { entries, resume, upToDate }) {
      // Each reopening begins with a batch, even if nothing has changed.
      const isRepeated = entries.length === 0 && upToDate === wasUpToDate;
      wasUpToDate = upToDate;
      return isRepeated ? undefined : { entries, offset: resume, upToDate };
    },
  });
}

/**
 * Starts a stream from `now` before its first read. Its first batch is empty, and fixes its offset.
 * @param {ClientParts} parts
 * @param {AsyncGenerator<Batch<unknown>, void, void>} batches
 */
export function startAtOnce({ transport }, batches) {
  const next = batches.next.bind(batches);
  const first = Promise.resolve().then(() => next());
  transport.holdRequestsFor(first);
  batches.next = () => {
    batches.next = next;
    return first;
  };
  return batches;
}

/**
 * @template Item
 * @param {ClientParts} parts
 * @param {() => SubscriptionRequest} request Runs at the first read, so that the loop receives its errors.
 * @param {AbortSignal | undefined} signal
 * @param {{ keeps: "newest" | "all", toItem: (name: string, event: LiveEvent) => Item | undefined }} kind
 * @returns {AsyncGenerator<Item, void, void>}
 */
async function* follow({ transport, live }, request, signal, { keeps, toItem }) {
  /** @type {{ item: Item, length: number }[]} */
  const unread = [];
  let unreadLength = 0;
  let isPaused = false;
  /** @type {{ error: AbideError | undefined } | undefined} */
  let ending;
  let wake = () => {};
  /** @type {Subscription} */
  const subscription = {
    request: request(),
    onEvent(name, event, length) {
      const item = toItem(name, event);
      if (!item) return;
      if (keeps === "newest") unreadLength -= unread.pop()?.length ?? 0;
      unreadLength += length;
      unread.push({ item, length });
      if (unread.length > 1 && unreadLength > UNREAD_LENGTH_MAX) {
        isPaused = true;
        live.remove(subscription);
      }
      wake();
    },
    onEnd(error) {
      ending = { error };
      wake();
    },
  };
  const operation = transport.begin(signal);
  if (operation.signal.aborted) return;
  operation.signal.addEventListener("abort", () => {
    live.remove(subscription);
    wake();
  });
  try {
    live.add(subscription);
    while (!operation.signal.aborted) {
      const next = unread.shift();
      if (next) {
        unreadLength -= next.length;
        yield next.item;
      } else if (ending) {
        if (ending.error) throw ending.error;
        return;
      } else if (isPaused) {
        isPaused = false;
        live.add(subscription);
      } else {
        await new Promise((resolve) => (wake = () => resolve(undefined)));
      }
    }
  } finally {
    operation.abort();
  }
}
