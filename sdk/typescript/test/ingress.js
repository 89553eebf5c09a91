// A scripted stand-in for the ingress of a node.

import { once } from "node:events";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";

import { Client } from "../src/index.js";

/** @import { IncomingMessage, ServerResponse } from "node:http" */
/** @import { TestContext } from "node:test" */
/** @import { ClientOptions } from "../src/index.js" */

/** One request, which waits until the test answers it. */
export class Exchange {
  #response;

  /**
   * @param {IncomingMessage} request
   * @param {string} body
   * @param {ServerResponse} response
   */
  constructor(request, body, response) {
    this.line = `${request.method} ${request.url}`;
    this.headers = request.headers;
    this.body = body;
    this.closed = once(response, "close");
    this.#response = response;
  }

  /**
   * @returns {{
   *   id: string, watch?: string, stream?: string, argument?: unknown, resume?: string,
   *   join?: string, secret?: string, sequence?: number, value?: unknown,
   * }[]}
   */
  get subscriptions() {
    return JSON.parse(this.body).subscriptions;
  }

  /**
   * @param {number} status
   * @param {string} body
   * @param {Record<string, string>} [headers]
   */
  respond(status, body, headers) {
    this.#response.writeHead(status, headers).end(body);
  }

  /**
   * @param {number} status
   * @param {Record<string, string>} [headers]
   */
  refuse(status, headers) {
    this.respond(status, JSON.stringify(refusal(status)), headers);
  }

  /** @param {number} code */
  fail(code) {
    this.respond(code, JSON.stringify(failure(code)), { "x-restate-id": "inv_1" });
  }

  drop() {
    this.#response.destroy();
  }

  /** Begins the response of a live connection. */
  accept(intervalMs = 15_000) {
    this.#response.writeHead(200, { "content-type": "text/event-stream" });
    this.emit("heartbeat", { intervalMs });
    return this;
  }

  /**
   * @param {string} name
   * @param {object} data
   */
  emit(name, data) {
    this.#response.write(`event: ${name}\ndata: ${JSON.stringify(data)}\n\n`);
  }

  /**
   * Sends the whole list to the first subscription, which joins a room.
   * @param {object[]} others
   */
  admit(others = []) {
    const [{ id, value }] = this.subscriptions;
    this.emit("members", { id, me: "me", isWhole: true, changed: [member("me", value), ...others], left: [] });
    return this;
  }

  end() {
    this.#response.end();
  }
}

/** @param {number} status */
export function refusal(status) {
  return { code: status, message: "refused", source: "ingress", abide_code: `AB0${status}` };
}

/**
 * @param {string} id
 * @param {unknown} value
 */
export function member(id, value) {
  return { id, info: id.toUpperCase(), value };
}

/** @param {number} code */
export function failure(code) {
  return { code, message: "overdrawn", source: "invocation", metadata: { "abide-error": '{"Overdrawn":{"by":5}}' } };
}

/**
 * Listens on loopback until the test ends.
 * @param {TestContext} t
 */
export async function startIngress(t) {
  /** @type {Exchange[]} */
  const received = [];
  let taken = 0;
  const server = createServer(async (request, response) => {
    const body = await text(request).catch(() => undefined);
    if (body === undefined) return;
    received.push(new Exchange(request, body, response));
    server.emit("exchange");
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const stop = () => {
    server.close();
    server.closeAllConnections();
  };
  t.after(stop);
  return {
    url: `http://127.0.0.1:${/** @type {import("node:net").AddressInfo} */ (server.address()).port}`,
    received,
    stop,
    /** Waits for the next request. */
    async next() {
      while (taken === received.length) await once(server, "exchange");
      return /** @type {Exchange} */ (received[taken++]);
    },
  };
}

/**
 * Starts an ingress and a client of it.
 * @param {TestContext} t
 * @param {ClientOptions} [options]
 */
export async function connect(t, options) {
  const ingress = await startIngress(t);
  const client = new Client({ url: ingress.url, ...options });
  t.after(() => client.close());
  return { ingress, client, account: client.object("Account", "ada") };
}
