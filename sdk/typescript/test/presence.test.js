import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";

import { Client } from "../src/index.js";
import { connect, failure, member, refusal, startIngress } from "./ingress.js";

/** @import { TestContext } from "node:test" */
/** @import { Room } from "../src/index.js" */
/** @import { Exchange } from "./ingress.js" */

const HEARTBEAT = 'event: heartbeat\ndata: {"intervalMs":3600000}\n\n';

/**
 * Returns the next list, with the id and the value of each member.
 * @param {Room<unknown, unknown>} room
 */
async function take(room) {
  const { done, value } = await room.next();
  assert.ok(!done, "the room has ended");
  return value.map(({ id, value }) => `${id}=${value}`);
}

/**
 * Returns the sequence and the value that a request sets.
 * @param {Exchange} exchange
 */
function sent(exchange) {
  assert.equal(exchange.line, "POST /restate/live/set");
  const { sequence, value } = JSON.parse(exchange.body);
  return [sequence, value];
}

/**
 * Joins a room with the value 0, and admits the member.
 * @param {TestContext} t
 * @param {AbortSignal} [signal]
 */
async function enter(t, signal) {
  const { ingress, client, account } = await connect(t);
  const room = account.join("viewers", 0, { signal });
  const live = (await ingress.next()).accept().admit();
  await take(room);
  return { ingress, client, account, room, live };
}

/**
 * Joins a room with a simulated clock, on nodes that admit every member. It records the time of each value.
 * @param {TestContext} t
 * @param {(url: string, init: RequestInit) => Promise<Response>} [answer] Answers a request that sets a value.
 */
async function simulate(t, answer = async () => new Response(null, { status: 204 })) {
  let now = 0;
  t.mock.timers.enable({ apis: ["setTimeout"] });
  t.mock.method(performance, "now", () => now);
  /** @type {{ at: number, url: string, sequence: number, value: unknown }[]} */
  const sets = [];
  const admission = JSON.stringify({ id: "0", me: "me", isWhole: true, changed: [member("me", 0)], left: [] });
  /** @type {(events: string) => void} */
  let emit;
  const live = new ReadableStream({
    start: (body) => void (emit = (events) => body.enqueue(new TextEncoder().encode(events))),
  });
  const client = new Client({
    url: ["http://first.test", "http://second.test"],
    async fetch(url, init) {
      if (url.endsWith("/live")) {
        emit(`${HEARTBEAT}event: members\ndata: ${admission}\n\n`);
        return new Response(live);
      }
      sets.push({ at: now, url, ...JSON.parse(String(init.body)) });
      return answer(url, init);
    },
  });
  t.after(() => client.close());

  /** @param {number} ms */
  const advance = async (ms) => {
    for (const end = now + ms; now < end; ) {
      await setImmediate();
      now += 10;
      t.mock.timers.tick(10);
    }
    await setImmediate();
  };

  /**
   * Sends a heartbeat after a time in which no timer has fired, as in a hidden tab.
   * @param {number} ms
   */
  const beatAfter = async (ms) => {
    now += ms;
    emit(HEARTBEAT);
    await setImmediate();
  };

  const room = client.object("Board", "7").join("viewers", 0);
  await advance(10);
  return { room, sets, advance, beatAfter };
}

test("room_beside_a_watch_shares_its_request_and_applies_changes", async (t) => {
  const { ingress, account } = await connect(t);
  const room = account.join("viewers", 0, { argument: "red" });
  void account.watch("get").next();
  const live = (await ingress.next()).accept();
  const [{ secret, ...join }, watch] = live.subscriptions;
  assert.deepEqual(join, { id: "0", join: "/Account/ada/viewers", argument: "red", sequence: 0, value: 0 });
  assert.match(String(secret), /^[0-9a-f]{32}$/);
  assert.equal(watch.watch, "/Account/ada/get");
  assert.equal(room.id, undefined);

  live.admit([member("a", 1), member("b", 2)]);
  const first = (await room.next()).value;
  assert.equal(room.id, "me");
  live.emit("members", { id: "0", me: "me", isWhole: false, changed: [member("c", 3), member("a", 4)], left: ["b"] });
  assert.deepEqual(await take(room), ["me=0", "a=4", "c=3"]);
  assert.deepEqual(first, [member("me", 0), member("a", 1), member("b", 2)]);
  live.admit([member("d", 5)]);
  assert.deepEqual(await take(room), ["me=0", "d=5"]);
  assert.equal(ingress.received.length, 1);
});

test("room_without_a_reader_stays_and_later_yields_the_newest_list", async (t) => {
  const { ingress, account } = await connect(t);
  const room = account.join("viewers", 0);
  const marked = account.watch("marker").next();
  const live = (await ingress.next()).accept().admit();
  for (const id of ["a", "b"]) {
    live.emit("members", { id: "0", me: "me", isWhole: false, changed: [member(id, 1)], left: [] });
  }
  live.emit("value", { id: "1", resume: "a", value: null });
  await marked;

  room.set(1);
  const { join, secret } = live.subscriptions[0];
  assert.deepEqual(JSON.parse((await ingress.next()).body), { join, secret, sequence: 1, value: 1 });
  assert.deepEqual(await take(room), ["me=0", "a=1", "b=1"]);
});

test("values_before_the_admission_join_or_wait_for_it", async (t) => {
  const { ingress, account } = await connect(t);
  const room = account.join("viewers", 0);
  room.set(1);
  const live = (await ingress.next()).accept();
  assert.deepEqual([live.subscriptions[0].sequence, live.subscriptions[0].value], [1, 1]);
  room.set(2);
  room.set(3);
  live.admit();
  assert.deepEqual(sent(await ingress.next()), [3, 3]);
});

test("values_during_a_request_wait_and_only_the_newest_follows", async (t) => {
  const { ingress, room } = await enter(t);
  room.set(1);
  const first = await ingress.next();
  const cursor = { x: 2 };
  room.set({ x: 1 });
  room.set(cursor);
  cursor.x = 9;
  first.respond(204, "");
  assert.deepEqual(sent(first), [1, 1]);
  assert.deepEqual(sent(await ingress.next()), [3, { x: 2 }]);
});

test("hundred_values_a_second_send_at_most_thirty_and_the_last", async (t) => {
  const { room, sets, advance } = await simulate(t);
  for (let value = 1; value <= 100; value++) {
    room.set(value);
    await advance(10);
  }
  await advance(100);
  assert.ok(sets.length >= 20 && sets.length <= 30, `${sets.length} requests`);
  assert.equal(sets.at(-1)?.value, 100);
});

test("unchanged_value_is_repeated_every_ten_seconds_until_the_member_leaves", async (t) => {
  const { room, sets, advance } = await simulate(t);
  room.set(0);
  await advance(25_000);
  assert.deepEqual(
    sets.map(({ at, sequence }) => [at, sequence]),
    [
      [10_010, 0],
      [20_010, 0],
    ],
  );
  room.leave();
  room.set(1);
  await advance(15_000);
  assert.equal(sets.length, 2);
});

test("renewal_on_a_frozen_node_reaches_the_next_within_the_lease", async (t) => {
  const { sets, advance } = await simulate(t, async (url, { signal }) => {
    if (url.includes("first")) await new Promise((_, reject) => signal?.addEventListener("abort", reject));
    return new Response(null, { status: 204 });
  });
  await advance(29_000);
  assert.deepEqual(
    sets.map(({ url }) => new URL(url).host),
    ["first.test", "second.test"],
  );
});

test("lease_without_timers_is_renewed_at_a_heartbeat", async (t) => {
  const { sets, beatAfter } = await simulate(t);
  await beatAfter(9_000);
  assert.equal(sets.length, 0);
  await beatAfter(15_000);
  assert.equal(sets.length, 1);
});

test("unknown_member_joins_again_with_its_secret_and_newest_value", async (t) => {
  const { ingress, room, live } = await enter(t);
  room.set(1);
  const unknown = await ingress.next();
  room.set(2);
  unknown.refuse(404);

  const again = (await ingress.next()).accept();
  assert.deepEqual(again.subscriptions, [{ ...live.subscriptions[0], sequence: 2, value: 2 }]);
  again.admit();
  await take(room);
  room.set(3);
  assert.deepEqual(sent(await ingress.next()), [3, 3]);
});

test("failed_value_is_retried_with_the_newest", async (t) => {
  const { ingress, room } = await enter(t);
  room.set(1);
  (await ingress.next()).refuse(503);
  const retry = await ingress.next();
  assert.deepEqual(sent(retry), [1, 1]);
  room.set(2);
  retry.drop();
  assert.deepEqual(sent(await ingress.next()), [2, 2]);
});

test("failover_with_a_value_in_flight_joins_with_it_and_sends_the_next", async (t) => {
  const [first, second] = [await startIngress(t), await startIngress(t)];
  const client = new Client({ url: [first.url, second.url], token: "jwt" });
  t.after(() => client.close());
  const room = client.object("Board", "7").join("viewers", 0);
  const lost = (await first.next()).accept().admit([member("a", 1)]);
  await take(room);
  room.set(1);
  const unanswered = await first.next();
  lost.emit("error", { id: "0", status: 503, error: refusal(503) });

  const live = (await second.next()).accept().admit();
  assert.deepEqual(live.subscriptions, [{ ...lost.subscriptions[0], sequence: 1, value: 1 }]);
  assert.deepEqual(await take(room), ["me=1"]);
  await unanswered.closed;
  room.set(2);
  const next = await second.next();
  assert.deepEqual([sent(next), next.headers.authorization], [[2, 2], "Bearer jwt"]);
});

test("handler_that_refuses_a_member_ends_its_room", async (t) => {
  const { room, live } = await enter(t);
  live.emit("error", { id: "0", status: 403, error: failure(403) });
  await assert.rejects(room.next(), { name: "InvocationError", status: 403 });
  await live.closed;
});

test("refused_value_ends_its_room", async (t) => {
  const { ingress, room, live } = await enter(t);
  room.set(1);
  (await ingress.next()).refuse(401);
  await assert.rejects(room.next(), { name: "RefusedError", status: 401 });
  await live.closed;
});

test("value_beyond_one_kib_throws_and_keeps_the_member", async (t) => {
  const { ingress, account, room } = await enter(t);
  const largest = "é".repeat(511);
  assert.throws(() => account.join("viewers", `${largest}x`), { name: "RefusedError", status: 413 });
  assert.throws(() => room.set(`${largest}x`), { name: "RefusedError", status: 413 });
  room.set(largest);
  assert.deepEqual(sent(await ingress.next()), [1, largest]);
});

test("most_rooms_with_the_largest_values_fit_in_one_request", async (t) => {
  const { ingress, account } = await connect(t);
  assert.throws(() => {
    for (;;) account.join("viewers", 0).set("x".repeat(1022));
  }, /262144 bytes/);
  const live = await ingress.next();
  assert.ok(live.subscriptions.length > 200 && live.body.length <= 256 << 10);
});

for (const way of ["leave", "break", "signal", "close"]) {
  test(`room_after_${way}_ends_its_loop_and_connection`, async (t) => {
    const controller = new AbortController();
    const { client, room, live } = await enter(t, controller.signal);
    live.admit();
    for await (const members of room) {
      assert.equal(members.length, 1);
      if (way === "break") break;
      const ends = { leave: () => room.leave(), signal: () => controller.abort(), close: () => client.close() };
      // The loop then waits for a list.
      void setImmediate().then(ends[/** @type {keyof typeof ends} */ (way)]);
    }
    await live.closed;
  });
}
