import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";

import { Client } from "../src/index.js";
import { connect, startIngress } from "./ingress.js";

test("call_posts_json_and_returns_the_result", async (t) => {
  const { ingress, account } = await connect(t, { token: "secret" });
  const result = account.call("deposit", { amount: 5 }, { headers: { "x-tenant": "a" } });
  const request = await ingress.next();
  request.respond(200, "105");
  assert.equal(await result, 105);
  assert.equal(request.line, "POST /restate/call/Account/ada/deposit");
  assert.equal(request.body, '{"amount":5}');
  assert.equal(request.headers.authorization, "Bearer secret");
  assert.equal(request.headers["content-type"], "application/json");
  assert.equal(request.headers["x-tenant"], "a");
});

test("calls_without_argument_have_no_body_and_their_own_keys", async (t) => {
  const { ingress, client } = await connect(t);
  const results = [client.service("Clock").call("tick"), client.service("Clock").call("tick")];
  const requests = [await ingress.next(), await ingress.next()];
  for (const request of requests) {
    request.respond(200, "");
    assert.deepEqual([request.line, request.body], ["POST /restate/call/Clock/tick", ""]);
    assert.equal(request.headers["content-type"], undefined);
  }
  assert.deepEqual(await Promise.all(results), [undefined, undefined]);
  assert.notEqual(requests[0].headers["idempotency-key"], requests[1].headers["idempotency-key"]);
});

test("read_uses_get_without_an_idempotency_key", async (t) => {
  const { ingress, account } = await connect(t);
  const result = account.read("find", "a+b &c");
  const request = await ingress.next();
  request.respond(200, "[]");
  assert.deepEqual(await result, []);
  assert.equal(request.line, "GET /restate/call/Account/ada/find?argument=%22a%2Bb%20%26c%22");
  assert.equal(request.headers["idempotency-key"], undefined);
});

test("send_returns_an_invocation_to_attach_to", async (t) => {
  const { ingress, client, account } = await connect(t);
  const sending = account.send("deposit", 5, { at: new Date(0) });
  const send = await ingress.next();
  send.respond(202, '{"invocationId":"inv_1","status":"Accepted"}');
  assert.equal(send.line, "POST /restate/send/Account/ada/deposit?at=1970-01-01T00%3A00%3A00.000Z");

  const result = client.attach(await sending);
  (await ingress.next()).drop();
  const attach = await ingress.next();
  attach.respond(200, "5");
  assert.equal(attach.line, "GET /restate/attach/inv_1");
  assert.equal(await result, 5);
});

test("odd_keys_stay_one_segment", async (t) => {
  const { ingress, client } = await connect(t);
  for (const key of ["a/b", "../x", "a\\b", "...", "%2e", "?#", " ", "\0", "zoë 🦀"]) {
    const result = client.object("Account", key).call("get");
    const request = await ingress.next();
    request.respond(200, "");
    await result;
    assert.deepEqual(request.line.split("/").slice(3).map(decodeURIComponent), ["Account", key, "get"]);
  }
});

test("keys_that_urls_cannot_carry_are_refused_unsent", async (t) => {
  const { ingress, client, account } = await connect(t);
  const refused = { name: "RefusedError", status: 400 };
  for (const key of ["", ".", "..", "\ud800", /** @type {never} */ (undefined)]) {
    await assert.rejects(client.object("Account", key).call("get"), refused);
    await assert.rejects(client.object("Account", key).watch("get").next(), refused);
  }
  for (const idempotencyKey of ["", " a", "a ", "a\nb"]) {
    await assert.rejects(account.call("get", undefined, { idempotencyKey }), refused);
  }
  assert.equal(ingress.received.length, 0);
});

test("idempotency_key_is_sent_as_utf8", async (t) => {
  const { ingress, account } = await connect(t);
  const result = account.call("get", undefined, { idempotencyKey: "zoë-🦀" });
  const request = await ingress.next();
  request.respond(200, "");
  await result;
  assert.equal(Buffer.from(String(request.headers["idempotency-key"]), "latin1").toString(), "zoë-🦀");
});

test("retries_rotate_the_nodes_and_keep_the_key", async (t) => {
  const [first, second] = [await startIngress(t), await startIngress(t)];
  const account = new Client({ url: [first.url, `${second.url}/mounted/`] }).object("Account", "ada");
  const result = account.call("deposit", 5);
  (await first.next()).drop();
  (await second.next()).refuse(503);
  (await first.next()).respond(502, "<html>");
  (await second.next()).respond(200, "5");
  assert.equal(await result, 5);
  const keys = [...first.received, ...second.received].map((request) => request.headers["idempotency-key"]);
  assert.equal(new Set(keys).size, 1);
  assert.match(String(keys[0]), /^[0-9a-f]{32}$/);

  const later = account.call("deposit", 5);
  const request = await second.next();
  request.respond(200, "10");
  assert.equal(await later, 10);
  assert.equal(request.line, "POST /mounted/restate/call/Account/ada/deposit");
});

test("handler_error_is_not_retried_whatever_its_status", async (t) => {
  const token = t.mock.fn(() => "secret");
  const { ingress, account } = await connect(t, { token });
  for (const status of [401, 429, 503]) {
    const result = account.call("withdraw", 5);
    (await ingress.next()).fail(status);
    const expected = { name: "InvocationError", status, invocationId: "inv_1", detail: { Overdrawn: { by: 5 } } };
    await assert.rejects(result, expected);
  }
  assert.equal(token.mock.callCount(), 1);
});

test("exhausted_attempts_report_whether_the_call_may_have_run", async (t) => {
  const { ingress, account } = await connect(t, { attempts: 2 });
  const refused = account.call("deposit", 5);
  (await ingress.next()).refuse(503);
  (await ingress.next()).refuse(429);
  await assert.rejects(refused, { name: "RefusedError", status: 429, code: "AB0429" });

  for (const status of [403, 503, 504]) {
    const unknown = account.call("deposit", 5);
    const lost = await ingress.next();
    lost.drop();
    (await ingress.next()).refuse(status);
    await assert.rejects(unknown, { name: "OutcomeUnknownError", idempotencyKey: lost.headers["idempotency-key"] });
  }
});

test("long_retry_after_is_returned_to_the_caller", async (t) => {
  const { ingress, account } = await connect(t);
  const result = account.call("deposit", 5);
  (await ingress.next()).refuse(429, { "retry-after": "3600" });
  await assert.rejects(result, { name: "RefusedError", retryAfter: 3600 });
});

test("redirect_or_page_of_a_proxy_is_no_result", async (t) => {
  const { ingress, account } = await connect(t);
  const redirected = account.call("deposit", 5);
  (await ingress.next()).respond(302, "", { location: "/sign-in" });
  await assert.rejects(redirected, { name: "RefusedError", status: 302 });
  const replaced = account.call("deposit", 5);
  (await ingress.next()).respond(200, "<html>");
  await assert.rejects(replaced, { name: "OutcomeUnknownError", message: "the response is not JSON" });
});

test("expired_token_is_refreshed_once_for_concurrent_calls", async (t) => {
  let issued = 0;
  const { ingress, account } = await connect(t, { token: async () => `token-${++issued}` });
  const results = Promise.all([account.call("get"), account.call("get")]);
  for (const request of [await ingress.next(), await ingress.next()]) request.refuse(401);
  for (const request of [await ingress.next(), await ingress.next()]) {
    assert.equal(request.headers.authorization, "Bearer token-2");
    request.respond(200, "1");
  }
  assert.deepEqual(await results, [1, 1]);
  assert.equal(new Set(ingress.received.map((request) => request.headers["idempotency-key"])).size, 2);

  const refused = account.call("get");
  (await ingress.next()).refuse(401);
  (await ingress.next()).refuse(401);
  await assert.rejects(refused, { name: "RefusedError", status: 401 });
});

test("failed_token_function_fails_one_call", async (t) => {
  const token = t.mock.fn(async () => "secret");
  token.mock.mockImplementationOnce(() => Promise.reject(new Error("signed out")));
  const { ingress, account } = await connect(t, { token });
  await assert.rejects(account.call("get"), /signed out/);
  const result = account.call("get");
  (await ingress.next()).respond(200, "1");
  assert.equal(await result, 1);
});

test("immediate_retry_names_its_age", async (t) => {
  const { ingress, account } = await connect(t);
  const call = account.call("deposit", 5);
  (await ingress.next()).drop();
  const retry = await ingress.next();
  retry.respond(200, "105");
  assert.match(String(retry.headers["x-abide-retry-age"]), /^\d+$/);
  assert.equal(await call, 105);
});

test("late_retry_names_its_age_and_attaches_if_it_is_refused", async (t) => {
  const { ingress, account } = await connect(t);
  const tooLate = JSON.stringify({ code: 412, message: "too late", source: "ingress", abide_code: "AB0546" });
  let now = Date.now();
  t.mock.method(Date, "now", () => now);
  /** Loses the first response, and wakes up a day later. */
  const sleepThrough = async () => {
    const lost = await ingress.next();
    assert.equal(lost.headers["x-abide-retry-age"], undefined);
    now += 86_400_000;
    lost.drop();
    const retry = await ingress.next();
    retry.respond(412, tooLate);
    assert.equal(retry.headers["x-abide-retry-age"], "86400000");
  };

  const call = account.call("deposit", 5);
  await sleepThrough();
  const attach = await ingress.next();
  attach.respond(200, "105");
  assert.match(attach.line, /^GET .*\/attach$/);
  assert.equal(await call, 105);

  const send = assert.rejects(account.send("deposit", 5), { name: "OutcomeUnknownError" });
  await sleepThrough();
  await send;
});

test("workflow_run_after_a_lost_response_attaches", async (t) => {
  const { ingress, client } = await connect(t);
  const signup = client.workflow("Signup", "ada");
  const result = signup.call("run", 1);
  const lost = await ingress.next();
  lost.drop();
  (await ingress.next()).fail(409);
  const attach = await ingress.next();
  attach.respond(200, '"done"');
  assert.equal(await result, "done");
  assert.equal(lost.headers["idempotency-key"], undefined);
  assert.equal(attach.line, "GET /restate/workflow/Signup/ada/attach");

  const second = signup.call("run", 2);
  (await ingress.next()).fail(409);
  await assert.rejects(second, { name: "InvocationError", status: 409 });
});

test("abort_and_close_end_a_call_in_every_phase", async (t) => {
  const { ingress, client, account } = await connect(t);
  const reason = new Error("left the page");
  await assert.rejects(account.call("get", undefined, { signal: AbortSignal.abort(reason) }), reason);
  assert.equal(ingress.received.length, 0);

  const controller = new AbortController();
  const inFlight = account.call("get", undefined, { signal: controller.signal });
  const request = await ingress.next();
  controller.abort(reason);
  await assert.rejects(inFlight, reason);
  await request.closed;

  const backingOff = account.call("get");
  const refused = await ingress.next();
  refused.refuse(429, { "retry-after": "30" });
  await refused.closed;
  client.close();
  await assert.rejects(backingOff, { name: "AbortError" });
  await assert.rejects(account.call("get"), { name: "AbortError" });

  const waiting = new Client({ url: ingress.url, token: () => new Promise(() => {}) });
  const withoutToken = waiting.service("Clock").call("tick");
  waiting.close();
  await assert.rejects(withoutToken, { name: "AbortError" });
});

/**
 * Replaces the clock. Returns a function that advances it.
 * @param {import("node:test").TestContext} t
 */
function mockClock(t) {
  let now = 0;
  t.mock.timers.enable({ apis: ["setTimeout", "setInterval"] });
  t.mock.method(performance, "now", () => now);
  return async (/** @type {number} */ seconds) => {
    for (let passed = 0; passed < seconds; passed++) {
      await setImmediate();
      now += 1000;
      t.mock.timers.tick(1000);
    }
  };
}

/** @param {RequestInit} init */
function hang({ signal }) {
  return /** @type {Promise<Response>} */ (new Promise((_, reject) => signal?.addEventListener("abort", reject)));
}

test("frozen_node_is_left_for_the_next", async (t) => {
  const advance = mockClock(t);
  const client = new Client({
    url: ["http://frozen.test", "http://working.test"],
    fetch: async (url, init) => (url.includes("frozen") ? hang(init) : new Response("1")),
  });
  const result = client.service("Clock").call("tick");
  await advance(25);
  assert.equal(await result, 1);
});

test("long_call_outlasts_the_timeouts_of_a_proxy", async (t) => {
  const advance = mockClock(t);
  let calls = 0;
  const client = new Client({
    url: "http://proxy.test",
    attempts: 2,
    async fetch(url) {
      if (url.endsWith("/restate/health")) return new Response("{}");
      if (++calls === 5) return new Response("1");
      await new Promise((resolve) => setTimeout(resolve, 60_000));
      return new Response("", { status: 504 });
    },
  });
  const result = client.service("Report").call("write");
  await advance(300);
  assert.equal(await result, 1);
});

test("retry_waits_for_retry_after", async (t) => {
  const advance = mockClock(t);
  const fetch = t.mock.fn(async () => new Response("", { status: 429, headers: { "retry-after": "7" } }));
  const result = new Client({ url: "http://busy.test", attempts: 2, fetch }).service("Clock").call("tick");
  const rejected = assert.rejects(result, { status: 429 });
  await advance(6);
  assert.equal(fetch.mock.callCount(), 1);
  await advance(6);
  await rejected;
  assert.equal(fetch.mock.callCount(), 2);
});

test("invalid_options_are_refused", () => {
  for (const options of [{ url: [] }, { url: "localhost:8080" }, { url: "http://a.test", attempts: 0 }]) {
    assert.throws(() => new Client(options), TypeError);
  }
});

test("relative_url_outside_of_a_page_fails_only_requests", async () => {
  for (const options of [{}, { url: "/abide" }]) {
    const account = new Client(options).object("Account", "ada");
    await assert.rejects(account.read("get"), /absolute `url`/);
    await assert.rejects(account.watch("get").next(), /absolute `url`/);
  }
});

test("read_during_a_prerender_is_uncached_and_returns_the_signal_of_next", async (t) => {
  const { account } = await connect(t, { attempts: 1 });
  const dynamic = Object.assign(new Error("dynamic"), { digest: "DYNAMIC_SERVER_USAGE" });
  const replaced = t.mock.method(globalThis, "fetch", () => Promise.reject(dynamic));
  await assert.rejects(account.read("get"), dynamic);
  assert.equal(replaced.mock.calls[0].arguments[1]?.cache, "no-store");
});

test("not_found_is_retried_only_from_a_proxy", async (t) => {
  const { ingress, account } = await connect(t);
  const rejected = assert.rejects(account.call("get"), { code: "AB0404" });
  (await ingress.next()).respond(404, "no route");
  (await ingress.next()).refuse(404);
  await rejected;
});

for (const scheme of ["http", "https"]) {
  test(`long_calls_on_six_connections_over_${scheme}_starve_nothing`, async (t) => {
    const advance = mockClock(t);
    Object.assign(globalThis, { location: new URL(`${scheme}://page.test`) });
    t.after(() => Reflect.deleteProperty(globalThis, "location"));
    // A watch has the sixth connection.
    let free = 5;
    let isApproved = false;
    let posts = 0;
    const keys = new Set();
    const client = new Client({
      attempts: 3,
      async fetch(url, init) {
        const aborted = hang(init);
        aborted.catch(() => {});
        const pause = () => Promise.race([aborted, new Promise((resolve) => setTimeout(resolve, 1000))]);
        while (free === 0) await pause();
        free--;
        try {
          if (init.method === "POST") {
            keys.add(new Headers(init.headers).get("idempotency-key"));
            posts++;
          }
          if (url.endsWith("/output") && !isApproved) return new Response("", { status: 470 });
          isApproved ||= url.endsWith("/approve");
          while (/(wait|attach)$/.test(url) && !isApproved) await pause();
          return new Response("1");
        } finally {
          free++;
        }
      },
    });
    const results = Array.from({ length: 9 }, () => client.service("Order").call("wait"));
    await advance(200);
    assert.equal(keys.size, 9);
    results.push(client.service("Order").call("approve"));
    await advance(4);
    assert.ok(isApproved);
    await advance(10);
    assert.deepEqual(await Promise.all(results), Array(10).fill(1));
    // With TLS, the unanswered probes cause retries.
    if (scheme === "http") assert.equal(posts, 10);
  });
}

test("call_whose_result_expires_between_turns_runs_once_with_an_unknown_outcome", async (t) => {
  const advance = mockClock(t);
  Object.assign(globalThis, { location: new URL("http://page.test") });
  t.after(() => Reflect.deleteProperty(globalThis, "location"));
  const expired = { code: 404, message: "not found", source: "invocation", abide_code: "AB0404" };
  let runs = 0;
  const client = new Client({
    async fetch(url, init) {
      if (url.endsWith("/stored/output")) return new Response("", { status: 470 });
      if (init.method === "GET") return Response.json(expired, { status: 404 });
      // The fifth call is short, and so frees a connection.
      return ++runs === 5 ? new Response('"done"') : hang(init);
    },
  });
  const errors = ["a", "b", "stored", "d", "e"].map((idempotencyKey) =>
    client.service("Order").call("wait", 1, { idempotencyKey }).catch((error) => error.name),
  );
  await advance(9);
  client.close();
  assert.equal(runs, 5);
  assert.deepEqual(await Promise.all(errors), ["AbortError", "AbortError", "OutcomeUnknownError", "AbortError", "done"]);
});

test("long_batches_and_transactions_leave_a_connection_to_calls", async (t) => {
  const advance = mockClock(t);
  Object.assign(globalThis, { location: new URL("http://page.test") });
  t.after(() => Reflect.deleteProperty(globalThis, "location"));
  const client = new Client({ fetch: async (url, init) => (url.endsWith("/approve") ? new Response("1") : hang(init)) });
  const part = client.object("Order", "a").part("wait");
  /** @type {Promise<unknown>[]} */
  const waits = [client.attach("inv_1")];
  for (let count = 0; count < 4; count++) waits.push(client.batch([part]), client.transaction([part, part]));
  const settled = Promise.allSettled([client.service("Order").call("approve"), ...waits]);
  await advance(4);
  client.close();
  assert.deepEqual((await settled)[0], { status: "fulfilled", value: 1 });
});
