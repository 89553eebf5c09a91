// Queries of indexes.

import { invalid } from "./errors.js";
import * as feeds from "./feeds.js";
import { stringify } from "./json.js";
import { encodePath, encodeQuery } from "./url.js";

/** @import { ClientParts, RequestOptions, WatchOptions } from "./types.js" */
/** @typedef {Record<string, unknown>} AnyQuery */

const BOUNDS = ["gt", "gte", "lt", "lte"];
const NO_PAGING = { order: undefined, limit: undefined, after: undefined };

/** Implements `Index` of `types.ts`, which documents the methods. */
export class Index {
  #parts;

  /**
   * @param {unknown} client
   * @param {ClientParts} parts
   * @param {string[]} address
   */
  constructor(client, parts, address) {
    this.client = client;
    this.address = address;
    this.#parts = parts;
  }

  /**
   * @param {AnyQuery} [query]
   * @param {RequestOptions} [options]
   */
  async find(query, options) {
    return this.#parts.transport.request({ ...options, method: "GET", path: this.#pagePath(query) });
  }

  /**
   * @param {AnyQuery} [query]
   * @param {RequestOptions} [options]
   */
  async count(query, options) {
    return this.#parts.transport.request({ ...options, method: "GET", path: this.#countPath(query) });
  }

  /**
   * @param {AnyQuery} [query]
   * @param {WatchOptions} [options]
   */
  watch(query, options) {
    return feeds.answers(this.#parts, () => ({ watch: this.#pagePath(query) }), options?.signal);
  }

  /**
   * @param {AnyQuery} [query]
   * @param {WatchOptions} [options]
   */
  watchCount(query, options) {
    return feeds.answers(this.#parts, () => ({ watch: this.#countPath(query) }), options?.signal);
  }

  /** @param {AnyQuery} [query] */
  #pagePath(query = {}) {
    return `/restate/index${encodePath(this.address)}${encodeParameters(query)}`;
  }

  /** @param {AnyQuery} [query] */
  #countPath(query) {
    return `/restate/index${encodePath(this.address)}/count${encodeParameters({ ...query, ...NO_PAGING })}`;
  }
}

/**
 * Passes unknown names on, so that the node refuses a misspelt condition instead of returning more objects.
 * @param {AnyQuery} query
 */
function encodeParameters(query) {
  /** @type {Record<string, string | string[]>} */
  const parameters = {};
  for (const [name, value] of Object.entries(query)) {
    if (value === undefined) continue;
    if (name === "eq") parameters[name] = Array.from(Array.isArray(value) ? value : [value], encodeValue);
    else if (BOUNDS.includes(name)) parameters[name] = encodeValue(value);
    else if (value !== null) parameters[encodeURIComponent(name)] = String(value);
  }
  return encodeQuery(parameters);
}

/** @param {unknown} value */
function encodeValue(value) {
  const json = stringify(value);
  // Skipping the value would apply the next one to its field.
  if (json === undefined) throw invalid("a value of a query cannot be undefined");
  return json;
}
