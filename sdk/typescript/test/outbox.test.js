import assert from "node:assert/strict";
import { test } from "node:test";

import { Client } from "../src/index.js";
import { startIngress } from "./ingress.js";
import { MemoryStorage } from "./storage.js";

/** @import { TestContext } from "node:test" */
/** @import { Action, ClientOptions, Outbox } from "../src/index.js" */

const DAY_MS = 86_400_000;
const TOO_LATE = JSON.stringify({ code: 412, message: "too late", source: "ingress", abide_code: "AB0546" });
const EXPIRED = JSON.stringify({ code: 404, message: "not found", source: "invocation", abide_code: "AB0404" });

const page = new EventTarget();
Object.assign(globalThis, { addEventListener: page.addEventListener.bind(page) });

/** Reports the changes of the storage to all tabs. Until then, a tab has not noticed those of the others. */
const announce = () => page.dispatchEvent(new Event("storage"));

/**
 * Starts an ingress. Each call of `openTab` stands for a page load with the same storage.
 * @param {TestContext} t
 */
async function startBrowser(t) {
  const ingress = await startIngress(t);
  const storage = new MemoryStorage();
  const openTab = (/** @type {ClientOptions} */ options = {}, name = "ada") => {
    const client = new Client({ url: ingress.url, ...options });
    t.after(() => client.close());
    const outbox = client.outbox(name, { storage });
    const say = (/** @type {unknown} */ text) => outbox.add(client.object("Room", "lobby").part("say", text));
    return { client, outbox, say };
  };
  return { ingress, storage, openTab };
}

/**
 * Waits until the actions meet a condition.
 * @param {Outbox} outbox
 * @param {(actions: readonly Action[]) => unknown} condition
 */
function until(outbox, condition) {
  return new Promise((resolve) => outbox.subscribe((actions) => condition(actions) && resolve(actions)));
}

/** @param {Outbox} outbox */
const inputs = (outbox) => outbox.actions.map(({ input }) => input);

test("actions_are_stored_at_once_and_called_one_at_a_time", async (t) => {
  const { ingress, storage, openTab } = await startBrowser(t);
  const { client, outbox, say } = openTab();
  const first = say(2n ** 63n);
  const second = outbox.add(client.service("Clock").part("tick"), "Tick");
  const tick = { id: second.id, service: "Clock", key: undefined, handler: "tick", input: undefined, label: "Tick" };
  assert.deepEqual(outbox.actions[1], tick);
  assert.equal(client.outbox("ada"), outbox);

  const request = await ingress.next();
  assert.deepEqual([request.line, request.body], ["POST /restate/call/Room/lobby/say", "9223372036854775808"]);
  assert.equal(request.headers["idempotency-key"], first.id);
  assert.equal(request.headers["x-abide-retry-age"], undefined);
  request.respond(200, "1");
  assert.equal(await first.result, 1);
  assert.equal(ingress.received.length, 1);

  const next = await ingress.next();
  assert.deepEqual([next.line, next.body], ["POST /restate/call/Clock/tick", ""]);
  next.respond(200, "");
  await second.result;
  assert.deepEqual([outbox.actions, storage.length], [[], 0]);
});

test("outage_overload_and_expired_sign_in_keep_the_action_first", async (t) => {
  const { ingress, openTab } = await startBrowser(t);
  t.mock.method(Math, "random", () => 0);
  const token = t.mock.fn(async () => "secret");
  token.mock.mockImplementationOnce(() => Promise.reject(new Error("signed out")));
  const { outbox, say } = openTab({ attempts: 1, token });
  const { id } = say("one");
  say("two");
  await until(outbox, ([first]) => first?.delayedBy?.message === "signed out");
  for (const status of [401, 401, 429, 503]) (await ingress.next()).refuse(status);
  (await ingress.next()).respond(302, "", { location: "/sign-in" });
  (await ingress.next()).drop();
  (await ingress.next()).respond(200, "1");
  assert.equal((await ingress.next()).body, '"two"');

  const attempts = ingress.received.slice(0, -1);
  assert.ok(attempts.every(({ headers }) => headers["idempotency-key"] === id));
  // Only the lost attempt may have run.
  assert.deepEqual(
    attempts.filter(({ headers }) => headers["x-abide-retry-age"]),
    attempts.slice(-1),
  );
});

test("long_retry_after_delays_the_action_until_the_outbox_is_cleared", async (t) => {
  const { ingress, openTab } = await startBrowser(t);
  const { outbox, say } = openTab();
  say("one");
  (await ingress.next()).refuse(429, { "retry-after": "3600" });
  await until(outbox, ([first]) => first?.delayedBy?.status === 429);
  outbox.clear();
  say("two");
  assert.equal((await ingress.next()).body, '"two"');
});

test("failed_action_stays_through_a_reload_and_blocks_no_other", async (t) => {
  const { ingress, storage, openTab } = await startBrowser(t);
  const before = openTab();
  const [failed, refused, last] = ["failed", "refused", "last"].map(before.say);
  before.outbox.dismiss(failed.id);
  (await ingress.next()).fail(503);
  (await ingress.next()).refuse(403);
  (await ingress.next()).respond(200, "1");
  await assert.rejects(failed.result, { name: "InvocationError", detail: { Overdrawn: { by: 5 } } });
  await assert.rejects(refused.result, { name: "RefusedError" });
  await last.result;
  before.client.close();

  const { outbox } = openTab();
  assert.deepEqual(
    outbox.actions.map(({ error }) => error),
    [
      { message: "overdrawn", status: 503, isUnknown: false },
      { message: "refused", status: 403, code: "AB0403", isUnknown: false },
    ],
  );
  for (const { id } of outbox.actions) outbox.dismiss(id);
  assert.deepEqual([outbox.actions, storage.length, ingress.received.length], [[], 0, 3]);
});

test("refusal_after_a_lost_attempt_is_unknown", async (t) => {
  const { ingress, openTab } = await startBrowser(t);
  const { outbox, say } = openTab();
  const { result } = say("one");
  (await ingress.next()).drop();
  (await ingress.next()).refuse(403);
  await assert.rejects(result, { name: "OutcomeUnknownError" });
  assert.deepEqual(outbox.actions[0].error, { message: "refused", status: 403, code: "AB0403", isUnknown: true });
});

test("reload_with_a_clock_that_steps_back_keeps_keys_and_order", async (t) => {
  const { ingress, openTab } = await startBrowser(t);
  let now = Date.now();
  t.mock.method(Date, "now", () => (now -= 1000));
  const before = openTab();
  const added = Array.from({ length: 12 }, (_, number) => before.say(number));
  await ingress.next();
  before.client.close();
  await assert.rejects(added[0].result, { name: "AbortError" });
  assert.throws(() => before.say("late"), { name: "RefusedError", message: "the client is closed" });

  added.push(openTab().say(12));
  for (const [number, { id }] of added.entries()) {
    const request = await ingress.next();
    assert.deepEqual([request.body, request.headers["idempotency-key"]], [String(number), id]);
    assert.match(String(request.headers["x-abide-retry-age"]), number === 0 ? /^\d+$/ : /^undefined$/);
    request.respond(200, "");
  }
});

test("reloads_after_the_result_expired_do_not_run_the_action_again", async (t) => {
  const { ingress, openTab } = await startBrowser(t);
  let now = Date.now();
  t.mock.method(Date, "now", () => now);
  let tab = openTab();
  const { id } = tab.say("sent");
  tab.say("unsent");
  let request = await ingress.next();
  for (const days of [1, 2]) {
    tab.client.close();
    now += DAY_MS;
    tab = openTab();
    request = await ingress.next();
    assert.equal(Math.floor(Number(request.headers["x-abide-retry-age"]) / DAY_MS), days);
  }
  request.respond(412, TOO_LATE);
  const attach = await ingress.next();
  assert.equal(attach.line, `GET /restate/invocation/Room/lobby/say/${id}/attach`);
  attach.respond(404, EXPIRED);

  assert.equal((await ingress.next()).headers["x-abide-retry-age"], undefined);
  assert.equal(tab.outbox.actions[0].error?.isUnknown, true);
  assert.match(tab.outbox.actions[0].error.message, /no result is stored/);
});

test("workflow_run_has_no_key_and_attaches_after_a_reload", async (t) => {
  const { ingress, openTab } = await startBrowser(t);
  const { client, outbox } = openTab();
  outbox.add(client.workflow("Signup", "ada", "start").part("start", 1));
  outbox.add(client.object("Job", "7").part("run"));
  await ingress.next();
  client.close();

  openTab();
  const repeat = await ingress.next();
  assert.equal(repeat.headers["idempotency-key"], undefined);
  repeat.fail(409);
  const attach = await ingress.next();
  assert.equal(attach.line, "GET /restate/workflow/Signup/ada/attach");
  attach.respond(200, "");
  assert.ok((await ingress.next()).headers["idempotency-key"]);
});

test("other_tab_shows_the_actions_and_sends_them_after_their_tab_closes", async (t) => {
  const { ingress, openTab } = await startBrowser(t);
  const [author, other] = [openTab(), openTab()];
  const { id } = author.say("one");
  announce();
  assert.deepEqual(inputs(other.outbox), ["one"]);
  await ingress.next();
  author.client.close();
  assert.equal((await ingress.next()).headers["idempotency-key"], id);
});

test("actions_that_another_tab_ends_settle_without_a_second_call", async (t) => {
  const { ingress, openTab } = await startBrowser(t);
  const author = openTab();
  const [done, refused] = ["done", "refused"].map(author.say);
  const stalled = await ingress.next();
  const other = openTab();
  (await ingress.next()).respond(200, "1");
  (await ingress.next()).refuse(403);
  await until(other.outbox, ([first]) => first?.error);

  announce();
  await stalled.closed;
  await assert.rejects(refused.result, { name: "RefusedError", code: "AB0403" });
  const attach = await ingress.next();
  assert.equal(attach.line, `GET /restate/invocation/Room/lobby/say/${done.id}/attach`);
  attach.respond(200, "1");
  assert.equal(await done.result, 1);
  assert.equal(ingress.received.length, 4);
});

test("clear_stops_the_attempt_and_keeps_other_outboxes", async (t) => {
  const { ingress, storage, openTab } = await startBrowser(t);
  const bob = openTab({}, "ada:bob");
  bob.say("kept");
  await ingress.next();
  const items = storage.length;

  const { outbox, say } = openTab();
  const added = ["one", "two"].map(say);
  const request = await ingress.next();
  outbox.clear();
  await request.closed;
  for (const { result } of added) await assert.rejects(result, { name: "AbortError" });
  assert.deepEqual([outbox.actions, storage.length], [[], items]);
});

test("late_response_after_a_clear_in_another_tab_stores_and_calls_nothing", async (t) => {
  const { ingress, storage, openTab } = await startBrowser(t);
  const [author, other] = [openTab(), openTab()];
  const { id, result } = author.say("one");
  const request = await ingress.next();
  other.client.close();
  other.outbox.clear();
  request.refuse(503);
  (await ingress.next()).respond(404, EXPIRED);
  await assert.rejects(result, { name: "OutcomeUnknownError" });
  assert.match(ingress.received[1].line, /^GET /);
  assert.deepEqual([author.outbox.actions, storage.length], [[], 0]);

  // A browser may show a removal to another tab only after that tab has recorded an attempt.
  storage.setItem(`abide.outbox:"ada":${id}:progress`, '{"sentAt":1}');
  assert.deepEqual([openTab().outbox.actions, storage.length], [[], 0]);
});

test("two_clusters_on_one_origin_share_no_actions", async (t) => {
  const { ingress, openTab } = await startBrowser(t);
  const before = openTab({ url: `${ingress.url}/a` });
  before.say("one");
  await ingress.next();
  before.client.close();

  const { outbox } = openTab({ url: `${ingress.url}/b` });
  assert.deepEqual(outbox.actions, []);
  outbox.clear();
  assert.deepEqual(inputs(openTab({ url: [`${ingress.url}/a2`, `${ingress.url}/a`] }).outbox), ["one"]);
});

test("damaged_items_block_nothing_and_run_nothing_twice", async (t) => {
  const { ingress, storage, openTab } = await startBrowser(t);
  const before = openTab();
  const { id } = before.say("one");
  await ingress.next();
  before.client.close();
  for (const [name, text] of ["{", "", "null", "7", '{"urls":7,"position":1}'].entries()) {
    storage.setItem(`abide.outbox:"ada":${name}`, text);
  }
  storage.setItem(`abide.outbox:"ada":${id}:progress`, "{");

  const { outbox } = openTab();
  assert.deepEqual(inputs(outbox), ["one"]);
  assert.ok(Number((await ingress.next()).headers["x-abide-retry-age"]) > 365 * DAY_MS);
  outbox.clear();
  assert.equal(storage.length, 0);
});

test("action_beyond_a_limit_or_without_an_address_is_refused_unstored", async (t) => {
  const { client, outbox, say } = (await startBrowser(t)).openTab();
  assert.throws(() => outbox.add(client.object("Room", "..").part("say")), { name: "RefusedError", status: 400 });
  assert.throws(() => outbox.add(/** @type {never} */ (Promise.resolve())), TypeError);
  assert.throws(() => outbox.add(/** @type {never} */ ([client.service("Clock").part("tick")])), /one result of `part`/);
  assert.throws(() => client.outbox(/** @type {never} */ (undefined)), TypeError);
  say("é".repeat(300_000));
  assert.throws(() => say("é".repeat(300_000)), { name: "RefusedError", status: 413 });
  outbox.clear();

  for (let number = 0; number < 100; number++) say(number);
  assert.throws(() => say("more"), { name: "RefusedError", status: 429, message: /at most 100/ });
  assert.equal(outbox.actions.length, 100);
});

test("backlog_parses_and_encodes_each_input_a_fixed_number_of_times", async (t) => {
  const { ingress, openTab } = await startBrowser(t);
  const { say } = openTab();
  const [parse, stringify] = [t.mock.method(JSON, "parse"), t.mock.method(JSON, "stringify")];
  const results = Array.from({ length: 20 }, (_, number) => say(`message ${number}.`).result);
  for (const result of results) {
    (await ingress.next()).respond(200, "1");
    await result;
  }

  const hasLast = (/** @type {string | undefined} */ text) => text?.includes("message 19.");
  assert.ok(parse.mock.calls.filter((call) => hasLast(call.arguments[0])).length <= 3);
  assert.ok(stringify.mock.calls.filter((call) => hasLast(call.result)).length <= 4);
});

test("listener_that_changes_an_input_changes_no_request", async (t) => {
  const { ingress, openTab } = await startBrowser(t);
  const { outbox, say } = openTab();
  outbox.subscribe((actions) => actions.forEach(({ input }) => /** @type {number[]} */ (input).sort()));
  say([2, 1]);
  assert.equal((await ingress.next()).body, "[2,1]");
});

test("full_storage_refuses_new_actions_and_still_records_attempts", async (t) => {
  const { ingress, storage, openTab } = await startBrowser(t);
  const before = openTab();
  ["failed", "sent"].forEach(before.say);
  storage.charsMax = storage.countChars();
  assert.throws(() => before.say("more"), { name: "RefusedError", status: 507 });
  (await ingress.next()).fail(409);
  await ingress.next();
  assert.equal(before.outbox.actions[0].error?.message, "overdrawn");
  before.client.close();

  openTab();
  (await ingress.next()).fail(409);
  const repeat = await ingress.next();
  assert.equal(repeat.body, '"sent"');
  assert.ok(repeat.headers["x-abide-retry-age"]);
});

test("outbox_on_a_server_or_with_blocked_storage_is_empty_and_refuses", (t) => {
  const refuses = () => {
    const client = new Client();
    const outbox = client.outbox("ada");
    assert.deepEqual(outbox.actions, []);
    assert.throws(() => outbox.add(client.service("Clock").part("tick")), { name: "RefusedError", status: 507 });
    outbox.clear();
  };
  refuses();

  Object.assign(globalThis, { location: { href: "http://127.0.0.1/" } });
  t.after(() => Reflect.deleteProperty(globalThis, "location"));
  t.mock.getter(globalThis, "localStorage", () => {
    throw new DOMException("blocked", "SecurityError");
  });
  refuses();
});

test("subscriber_receives_each_change_once_and_may_dismiss", async (t) => {
  const { ingress, openTab } = await startBrowser(t);
  const { outbox, say } = openTab();
  const { subscribe } = outbox;
  /** @type {(readonly Action[])[]} */
  const lists = [];
  const stop = subscribe((actions) => {
    lists.push(actions);
    for (const { id, error } of actions) if (error) outbox.dismiss(id);
  });
  const { result } = say("one");
  announce();
  assert.equal(outbox.actions, lists.at(-1));
  (await ingress.next()).fail(409);
  await assert.rejects(result);
  stop();
  say("two");
  assert.deepEqual(
    lists.map((actions) => actions.map(({ error }) => error?.status)),
    [[], [undefined], [409], []],
  );
});
