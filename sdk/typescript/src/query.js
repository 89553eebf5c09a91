// Queries of indexes.

import { RefusedError, invalid } from "./errors.js";
import * as feeds from "./feeds.js";
import { TYPED_QUERIES } from "./http.js";
import { stringify } from "./json.js";
import { encodePath, encodeQuery } from "./url.js";

/** @import { ClientParts, RequestOptions, WatchOptions } from "./types.js" */
/** @typedef {Record<string, unknown>} AnyQuery */

const BOUNDS = ["gt", "gte", "lt", "lte"];
const NO_PAGING = { order: undefined, limit: undefined, after: undefined, until: undefined };

/** Implements `Index` of `types.ts`, which documents the methods. */
export class Index {
  #parts;
  #fields;

  /**
   * @param {unknown} client
   * @param {ClientParts} parts
   * @param {string[]} address
   * @param {string | undefined} fields
   */
  constructor(client, parts, address, fields) {
    this.client = client;
    this.address = address;
    this.#parts = parts;
    this.#fields = fields;
  }

  /**
   * @param {AnyQuery} [query]
   * @param {RequestOptions} [options]
   */
  async find(query, options) {
    return this.#get(this.#pagePath(query), options);
  }

  /**
   * @param {AnyQuery} [query]
   * @param {RequestOptions} [options]
   */
  async count(query, options) {
    return this.#get(this.#countPath(query), options);
  }

  /**
   * @param {AnyQuery} [query]
   * @param {WatchOptions} [options]
   */
  watch(query, options) {
    return this.#follow(() => this.#pagePath(query), options);
  }

  /**
   * @param {AnyQuery} [query]
   * @param {WatchOptions} [options]
   */
  watchCount(query, options) {
    return this.#follow(() => this.#countPath(query), options);
  }

  /**
   * @param {string} path
   * @param {RequestOptions} [options]
   */
  async #get(path, options) {
    const headers = { ...options?.headers, ...TYPED_QUERIES };
    return this.#checkFields(await this.#parts.transport.request({ ...options, method: "GET", path, headers }));
  }

  /**
   * @param {() => string} path
   * @param {WatchOptions} [options]
   */
  async *#follow(path, options) {
    const answers = feeds.answers(this.#parts, () => ({ watch: path() }), options?.signal);
    for await (const answer of answers) yield this.#checkFields(answer);
  }

  /**
   * Refuses the answer of a changed index, because values and conditions refer to fields by their position.
   * @param {unknown} document
   */
  #checkFields(document) {
    const { fields, ...answer } = /** @type {{ fields: string }} */ (document);
    const name = this.address.join("/");
    const expected = this.#fields ?? this.#parts.indexFields.get(name) ?? fields;
    if (fields !== expected) {
      const message = `the fields of the index ${name} have changed from ${expected} to ${fields}`;
      throw new RefusedError(message, { status: 409, code: "AB0419" });
    }
    this.#parts.indexFields.set(name, fields);
    return answer;
  }

  /** @param {AnyQuery} [query] */
  #pagePath(query = {}) {
    return `/restate/index${encodePath(this.address)}${encodeParameters({ fields: this.#fields, ...query })}`;
  }

  /** @param {AnyQuery} [query] */
  #countPath(query) {
    const parameters = encodeParameters({ fields: this.#fields, ...query, ...NO_PAGING });
    return `/restate/index${encodePath(this.address)}/count${parameters}`;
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
