"use client";

import { useEffect, useMemo, useState } from "react";

import { stringify } from "./json.js";

/** @import * as types from "./types.js" */

const LOADING = { value: undefined, error: undefined, isLoading: true };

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
    };
    follow().catch((error) => show({ value: undefined, error }));
    return () => controller.abort();
  }, [watch]);

  // The result of an earlier target must not appear under the new one, not even for one render.
  return /** @type {never} */ (latest?.watch === watch ? latest.state : LOADING);
}
