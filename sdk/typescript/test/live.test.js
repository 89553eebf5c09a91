import assert from "node:assert/strict";
import { test } from "node:test";

import { Client, InvocationError } from "../src/index.js";
import { connect, failure, refusal, startIngress } from "./ingress.js";

/**
 * Returns the next item.
 * @template Item
 * @param {AsyncGenerator<Item, void, void>} feed
 */
async function take(feed) {
  const { done, value } = await feed.next();
  assert.ok(!done, "the feed has ended");
  return value;
}

test("fifty_watches_and_a_stream_share_one_request", async (t) => {
  const { ingress, client, account } = await connect(t);
  const values = Array.from({ length: 50 }, (_, index) =>
    take(client.object("Account", `k/${index}`).watch("get", index)),
  );
  const batch = take(account.stream("history"));
  const live = (await ingress.next()).accept();
  assert.equal(live.line, "POST /restate/live");
  assert.deepEqual(live.subscriptions[7], { id: "7", watch: "/Account/k%2F7/get", argument: 7 });
  for (const { id, watch, argument } of live.subscriptions) {
    if (watch) live.emit("value", { id, resume: "tag", value: argument });
    else live.emit("entries", { id, resume: "1", entries: ["a"], upToDate: true });
  }
  assert.deepEqual(
    (await Promise.all(values)).map(({ value }) => value),
    [...values.keys()],
  );
  assert.deepEqual(await batch, { entries: ["a"], offset: "1", upToDate: true });
  assert.equal(ingress.received.length, 1);
});

test("watch_continues_after_a_failure_and_throws_a_refusal", async (t) => {
  const { ingress, account } = await connect(t);
  const [watch, other] = [account.watch("get"), account.watch("owner")];
  const [failed, unaffected] = [take(watch), take(other)];
  const live = (await ingress.next()).accept();
  live.emit("failure", { id: "0", resume: "a", error: failure(404) });
  const { error } = await failed;
  assert.ok(error instanceof InvocationError);
  assert.equal(error.status, 404);
  live.emit("value", { id: "0", resume: "b", value: null });
  assert.deepEqual(await take(watch), { value: null, error: undefined });
  live.emit("error", { id: "0", status: 403, error: refusal(403) });
  await assert.rejects(watch.next(), { name: "RefusedError", status: 403 });
  live.emit("value", { id: "1", resume: "c", value: "ada" });
  assert.equal((await unaffected).value, "ada");
});

test("failover_resumes_each_subscription_at_its_position", async (t) => {
  const [first, second] = [await startIngress(t), await startIngress(t)];
  /** @type {string[]} */
  const states = [];
  const client = new Client({ url: [first.url, second.url], onConnection: (state) => states.push(state) });
  t.after(() => client.close());
  const account = client.object("Account", "ada");
  const [watch, stream] = [account.watch("get"), account.stream("history", { offset: "now" })];
  const initial = Promise.all([take(watch), take(stream)]);
  const lost = (await first.next()).accept();
  assert.equal(lost.subscriptions[1].resume, "now");
  lost.emit("value", { id: "0", resume: "tag", value: 1 });
  lost.emit("entries", { id: "1", resume: "7", entries: [], upToDate: true });
  await initial;
  first.stop();

  const live = (await second.next()).accept();
  assert.deepEqual(
    live.subscriptions.map(({ resume }) => resume),
    ["tag", "7"],
  );
  live.emit("unchanged", { id: "0" });
  live.emit("entries", { id: "1", resume: "7", entries: [], upToDate: true });
  live.emit("from-a-later-release", { id: "0" });
  live.emit("value", { id: "0", resume: "next", value: 2 });
  live.emit("entries", { id: "1", resume: "8", entries: ["a"], upToDate: true });
  live.emit("end", { id: "1" });
  assert.deepEqual((await take(stream)).entries, ["a"]);
  assert.equal((await stream.next()).done, true);
  assert.equal((await take(watch)).value, 2);
  await watch.return();
  await live.closed;
  assert.deepEqual(states, ["connecting", "live", "reconnecting", "live", "idle"]);
});

test("changed_set_replaces_the_connection", async (t) => {
  const { ingress, account } = await connect(t);
  const controller = new AbortController();
  const first = account.watch("get", undefined, { signal: controller.signal }).next();
  const alone = (await ingress.next()).accept();
  const second = take(account.watch("owner"));
  const both = (await ingress.next()).accept();
  await alone.closed;
  assert.equal(both.subscriptions.length, 2);

  controller.abort();
  assert.equal((await first).done, true);
  const rest = (await ingress.next()).accept();
  await both.closed;
  assert.deepEqual(rest.subscriptions, [{ id: "0", watch: "/Account/ada/owner" }]);
  rest.emit("value", { id: "0", resume: "a", value: "ada" });
  assert.equal((await second).value, "ada");
});

test("expired_token_is_refreshed_and_a_refused_one_ends_the_watch", async (t) => {
  let issued = 0;
  const { ingress, account } = await connect(t, { token: () => `token-${++issued}` });
  const watch = account.watch("get");
  const update = take(watch);
  (await ingress.next()).accept().end();
  (await ingress.next()).refuse(401);
  const live = (await ingress.next()).accept();
  assert.equal(live.headers.authorization, "Bearer token-2");
  live.emit("value", { id: "0", resume: "a", value: 1 });
  await update;

  live.end();
  (await ingress.next()).refuse(401);
  (await ingress.next()).refuse(401);
  await assert.rejects(watch.next(), { name: "RefusedError", status: 401 });
});

test("failed_token_function_is_reported_and_retried", async (t) => {
  const offline = new Error("offline");
  const token = t.mock.fn(async () => "secret");
  token.mock.mockImplementationOnce(() => Promise.reject(offline));
  const onConnection = t.mock.fn();
  const { ingress, account } = await connect(t, { token, onConnection });
  void account.watch("get").next();
  assert.equal((await ingress.next()).headers.authorization, "Bearer secret");
  assert.deepEqual(onConnection.mock.calls[1].arguments, ["reconnecting", offline]);
});

test("silent_connection_is_replaced", async (t) => {
  const { ingress, account } = await connect(t);
  const update = take(account.watch("get"));
  await (await ingress.next()).accept(20).closed;
  (await ingress.next()).accept().emit("value", { id: "0", resume: "a", value: 1 });
  assert.equal((await update).value, 1);
});

test("busy_subscription_is_retried_first_and_is_not_live_meanwhile", async (t) => {
  /** @type {string[]} */
  const states = [];
  const { ingress, account } = await connect(t, { onConnection: (state) => states.push(state) });
  const [served, busy] = [take(account.watch("get")), take(account.watch("owner"))];
  const first = (await ingress.next()).accept();
  first.emit("error", { id: "1", status: 429, error: refusal(429) });
  first.emit("value", { id: "0", resume: "a", value: 1 });
  await served;
  assert.equal(states.at(-1), "reconnecting");

  const second = (await ingress.next()).accept();
  assert.equal(second.subscriptions[0].watch, "/Account/ada/owner");
  second.emit("value", { id: "0", resume: "a", value: "ada" });
  assert.equal((await busy).value, "ada");
  assert.equal(states.at(-1), "live");
});

test("only_subscription_is_retried_after_its_response_ends", async (t) => {
  const { ingress, account } = await connect(t);
  const batch = take(account.stream("history"));
  const first = (await ingress.next()).accept();
  first.emit("error", { id: "0", status: 503, error: refusal(503) });
  first.end();
  (await ingress.next()).accept().emit("entries", { id: "0", resume: "1", entries: [1], upToDate: true });
  assert.deepEqual((await batch).entries, [1]);
});

test("slow_reader_skips_values_but_no_entries", async (t) => {
  const { ingress, account } = await connect(t);
  const [watch, stream, marker] = [account.watch("get"), account.stream("history"), account.watch("marker")];
  const started = Promise.all([take(watch), take(stream)]);
  const marked = take(marker);
  const live = (await ingress.next()).accept();
  const send = (/** @type {number} */ number) => {
    live.emit("value", { id: "0", resume: `${number}`, value: number });
    live.emit("entries", { id: "1", resume: `${number}`, entries: ["x".repeat(1 << 20)], upToDate: false });
  };
  send(0);
  await started;
  for (let number = 1; number <= 8; number++) send(number);
  live.emit("value", { id: "2", resume: "a", value: null });
  await marked;
  assert.equal((await take(watch)).value, 8);

  // The buffer is full after four batches, so the stream must fetch the others again.
  for (const offset of ["1", "2", "3", "4"]) assert.equal((await take(stream)).offset, offset);
  const next = take(stream);
  let resumed;
  while (!resumed) {
    const reopened = (await ingress.next()).accept();
    resumed = reopened.subscriptions.find((subscription) => subscription.stream);
    if (resumed) reopened.emit("entries", { id: resumed.id, resume: "5", entries: ["y"], upToDate: true });
  }
  assert.equal(resumed.resume, "4");
  assert.deepEqual((await next).entries, ["y"]);
});

test("call_after_a_stream_from_now_waits_for_its_offset", async (t) => {
  const { ingress, account } = await connect(t);
  const stream = account.stream("history", { offset: "now" });
  const result = account.call("deposit", 1);
  const opening = await ingress.next();
  assert.equal(opening.line, "POST /restate/live");
  const live = opening.accept();
  live.emit("entries", { id: "0", resume: "7", entries: [], upToDate: true });
  (await ingress.next()).respond(200, "1");
  assert.equal(await result, 1);
  live.emit("entries", { id: "0", resume: "8", entries: [1], upToDate: true });
  assert.deepEqual([(await take(stream)).entries, (await take(stream)).entries], [[], [1]]);
});

test("refused_stream_from_now_releases_calls_and_throws_at_its_first_read", async (t) => {
  const { ingress, account } = await connect(t);
  const stream = account.stream("history", { offset: "now" });
  const result = account.call("deposit", 1);
  (await ingress.next()).accept().emit("error", { id: "0", status: 403, error: refusal(403) });
  (await ingress.next()).respond(200, "1");
  assert.equal(await result, 1);
  await assert.rejects(stream.next(), { status: 403 });
});

test("gone_offset_is_thrown_after_the_unread_entries", async (t) => {
  const { ingress, account } = await connect(t);
  const stream = account.stream("history");
  const batch = take(stream);
  const live = (await ingress.next()).accept();
  live.emit("entries", { id: "0", resume: "1", entries: [1], upToDate: false });
  live.emit("entries", { id: "0", resume: "2", entries: [2], upToDate: false });
  live.emit("error", { id: "0", status: 410, error: refusal(410) });
  await live.closed;
  assert.deepEqual([(await batch).entries, (await take(stream)).entries], [[1], [2]]);
  await assert.rejects(stream.next(), { name: "RefusedError", status: 410 });
});

test("subscription_beyond_a_limit_fails_alone", async (t) => {
  const { ingress, client, account } = await connect(t);
  await assert.rejects(account.watch("get", "x".repeat(256 << 10)).next(), /262144 bytes/);
  const accepted = Array.from({ length: 256 }, () => account.watch("get").next());
  await assert.rejects(account.watch("get").next(), /at most 256/);
  const live = (await ingress.next()).accept();
  assert.equal(live.subscriptions.length, 256);
  client.close();
  assert.ok((await Promise.all(accepted)).every(({ done }) => done));
  await live.closed;
});

test("watch_outlasts_any_outage_of_a_proxy_but_not_its_refusal", async (t) => {
  const { ingress, account } = await connect(t);
  const rejected = assert.rejects(account.watch("get").next(), { status: 403 });
  for (const status of [404, 405, 302, 403]) (await ingress.next()).respond(status, "<html>");
  await rejected;
});
