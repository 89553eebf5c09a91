"use client";

import { useEffect, useInsertionEffect, useMemo, useRef, useState } from "react";

import { Client } from "./client.js";
import { RefusedError } from "./errors.js";
import { stringify } from "./json.js";
import { fitsInValue } from "./presence.js";

/** @import * as types from "./types.js" */

const LOADING = { value: undefined, error: undefined, isLoading: true };

/**
 * Returns a client that the component owns. It is closed when the component unmounts.
 *
 * A change of `user`, or of an option that is no function, replaces the client. It calls the functions of the latest
 * render.
 * @template [Paths=types.Untyped]
 * @param {types.ClientOptions} [options]
 * @param {string | number | null} [user] Identifies the user of a `token` function, whose result the client keeps.
 * @returns {Client<Paths>}
 */
export function useClient(options = {}, user) {
  const latest = useRef(options);
  const identity = stringify([options.url, typeof options.token === "function" || options.token, user]);
  const client = useMemo(() => {
    const token = () => (typeof latest.current.token === "function" ? latest.current.token() : undefined);
    return new Client({
      ...options,
      token: typeof options.token === "function" ? token : options.token,
      onConnection: (state, cause) => latest.current.onConnection?.(state, cause),
      fetch: (url, init) => (latest.current.fetch ?? fetch)(url, init),
    });
  }, [identity, options.attempts]);
  // StrictMode and a hidden Activity clean up the other kinds of effects, and then use the same client again.
  useInsertionEffect(() => () => client.close(), [client]);
  useInsertionEffect(() => void (latest.current = options));
  return /** @type {never} */ (client);
}

/**
 * Watches a read handler while the component is mounted.
 *
 * The target and the argument are compared by value, so a component may create them in each render.
 * @template {types.HandlerTypes} Handlers
 * @template {types.NameOf<Handlers, "read">} Name
 * @param {types.Target<Handlers>} target
 * @param {Name} handler
 * @param {types.WithArgument<Handlers[Name]["argument"], never>} rest
 * @returns {types.WatchState<Handlers[Name]["result"]>}
 */
export function useWatch(target, handler, ...rest) {
  const [argument] = rest;
  const untyped = /** @type {types.Target<types.UntypedHandlers>} */ (/** @type {unknown} */ (target));
  const state = useUpdates(target, { handler, argument }, (signal) => untyped.watch(handler, argument, { signal }));
  return /** @type {never} */ (state);
}

/**
 * Reads a stream from its oldest entry while the component is mounted. The value is the list of all entries so far.
 *
 * `discard` recognizes the retry marks of `run_streaming`: it returns a mark's number, and `undefined` for any other
 * entry. The list then omits each mark and the entries that it replaces.
 * @template {types.HandlerTypes} Handlers
 * @template {types.NameOf<Handlers, "stream">} Name
 * @param {types.Target<Handlers>} target
 * @param {Name} handler
 * @param {{ discard?: (entry: Handlers[Name]["entry"]) => number | undefined }} [options]
 * @returns {types.WatchState<Handlers[Name]["entry"][]>}
 */
export function useStream(target, handler, { discard } = {}) {
  return useUpdates(target, handler, async function* (signal) {
    /** @type {Handlers[Name]["entry"][]} */
    const kept = [];
    for await (const { entries } of target.stream(handler, { signal })) {
      for (const entry of entries) {
        const count = discard?.(entry);
        if (count === undefined) kept.push(entry);
        // A trim may have removed some of the replaced entries.
        else kept.length = Math.max(0, kept.length - count);
      }
      yield { value: [...kept], error: undefined };
    }
    // The entries of a closed log stay on the page.
    yield { value: kept, error: undefined };
    if (!signal.aborted) await new Promise((resolve) => signal.addEventListener("abort", resolve));
  });
}

/**
 * Keeps a member in a room while the component is mounted. The state's value is the list of all members.
 *
 * The others see the `value` of the latest render. Another target or argument joins as a new member.
 * @template {types.HandlerTypes} Handlers
 * @template {types.NameOf<Handlers, "presence">} Name
 * @param {types.Target<Handlers>} target
 * @param {Name} handler
 * @param {Handlers[Name]["value"]} value
 * @param {types.WithArgument<Handlers[Name]["argument"], never>} rest
 * @returns {types.PresenceState<Handlers[Name]["result"], Handlers[Name]["value"]>}
 */
export function usePresence(target, handler, value, ...rest) {
  const [argument] = rest;
  const untyped = /** @type {types.Target<types.UntypedHandlers>} */ (/** @type {unknown} */ (target));
  const room = useRef(/** @type {types.Room<unknown, unknown> | undefined} */ (undefined));
  const latest = useRef(value);
  const json = stringify(value);
  const fits = fitsInValue(json);

  // React runs all cleanups first, so the value for a new room never reaches the old one.
  useEffect(() => {
    latest.current = value;
    if (fits) room.current?.set(value);
  }, [json]);

  // A value that is too large becomes the error of a new join, and the next one that fits joins again.
  const state = useUpdates(target, { handler, argument, fits }, async function* (signal) {
    const joined = untyped.join(handler, latest.current, { argument, signal });
    room.current = joined;
    for await (const members of joined) yield { value: members, error: undefined, id: joined.id };
  });
  return /** @type {never} */ (state);
}

/**
 * Watches a page of an index while the component is mounted. The index and the query are compared by value.
 * @template Values
 * @param {types.Index<Values>} index
 * @param {types.Query<Values>} [query]
 * @returns {types.WatchState<types.Page<Values>>}
 */
export function useFind(index, query) {
  return useUpdates(index, query, (signal) => asUpdates(index.watch(query, { signal })));
}

/**
 * Like `useFind`, for the number of matching objects.
 * @template Values
 * @param {types.Index<Values>} index
 * @param {types.Query<Values>} [query]
 * @returns {types.WatchState<types.Count>}
 */
export function useCount(index, query) {
  return useUpdates(index, query, (signal) => asUpdates(index.watchCount(query, { signal })));
}

/**
 * @template Value
 * @param {AsyncIterable<Value>} values
 * @returns {AsyncIterable<types.Update<Value>>}
 */
async function* asUpdates(values) {
  for await (const value of values) yield { value, error: undefined };
}

/**
 * Follows the updates of `open`, and opens them again when the source or the request changes.
 * @template Value
 * @param {{ client: unknown, address: readonly string[] }} source
 * @param {unknown} request
 * @param {(signal: AbortSignal) => AsyncIterable<types.Update<Value>>} open
 * @returns {types.WatchState<Value>}
 */
function useUpdates(source, request, open) {
  const watch = useMemo(() => open, [source.client, stringify([source.address, request])]);
  const [latest, setLatest] = useState(/** @type {{ watch: unknown, state: unknown } | undefined} */ (undefined));

  useEffect(() => {
    const controller = new AbortController();
    /** @param {{ value: unknown, error: unknown }} update */
    const show = (update) => {
      if (!controller.signal.aborted) setLatest({ watch, state: { ...update, isLoading: false } });
    };
    const follow = async () => {
      for await (const update of watch(controller.signal)) show(update);
      // Otherwise only the cleanup ends the loop, and nothing is shown after it.
      throw new RefusedError("the client is closed", { status: 0 });
    };
    follow().catch((error) => show({ value: undefined, error }));
    return () => controller.abort();
  }, [watch]);

  // The result of an earlier target must not appear under the new one, not even for one render.
  return /** @type {never} */ (latest?.watch === watch ? latest.state : LOADING);
}
