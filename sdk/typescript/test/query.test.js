import assert from "node:assert/strict";
import { test } from "node:test";

import { connect, refusal } from "./ingress.js";

const PATH = "/restate/index/Ticket/mine";
const PAGE = { hits: [{ key: "t-1", values: ["ada", 7] }], next: null };

test("find_with_unusual_values_sends_and_returns_exact_json", async (t) => {
  const { ingress, client } = await connect(t);
  const query = { eq: ["null", null, "a&b+é"], gt: 0, lte: 2n ** 63n, lt: undefined, limit: 2, after: null };
  const page = client.index("Ticket", "mine").find(query, { headers: { "x-abide-read": "stale" } });
  const request = await ingress.next();
  request.respond(200, '{"hits":[{"key":"k","values":[9223372036854775807]}],"next":"c"}');
  assert.deepEqual(await page, { hits: [{ key: "k", values: [2n ** 63n - 1n] }], next: "c" });
  const parameters = "eq=%22null%22&eq=null&eq=%22a%26b%2B%C3%A9%22&gt=0&lte=9223372036854775808&limit=2";
  assert.equal(request.line, `GET ${PATH}?${parameters}`);
  assert.equal(request.headers["x-abide-read"], "stale");
});

test("count_of_an_unready_index_retries_without_paging", async (t) => {
  const { ingress, client } = await connect(t);
  const count = client.index("Ticket", "mine").count({ eq: [1], order: "desc", limit: 2, after: "c", scope: "s" });
  (await ingress.next()).refuse(503);
  const retry = await ingress.next();
  retry.respond(200, '{"count":0,"exact":true}');
  assert.deepEqual(await count, { count: 0, exact: true });
  assert.equal(retry.line, `GET ${PATH}/count?eq=1&scope=s`);
});

test("query_with_a_missing_value_or_unknown_name_is_never_widened", async (t) => {
  const { ingress, client } = await connect(t);
  const index = client.index("Ticket", "mine");
  await assert.rejects(index.find({ eq: [undefined, 1] }), { name: "RefusedError", status: 400 });
  await assert.rejects(index.watchCount({ eq: [undefined] }).next(), { name: "RefusedError", status: 400 });
  await assert.rejects(index.count({ gt: NaN }), TypeError);

  const refused = assert.rejects(index.find(/** @type {never} */ ({ owner: "ada" })), { status: 400 });
  const request = await ingress.next();
  request.refuse(400);
  await refused;
  assert.equal(request.line, `GET ${PATH}?owner=ada`);
});

test("live_queries_beside_a_watch_share_one_request_and_resume", async (t) => {
  const { ingress, client, account } = await connect(t);
  const index = client.index("Ticket", "mine");
  const pages = index.watch({ eq: ["ada"], order: "desc" });
  const page = pages.next();
  const count = index.watchCount().next();
  void account.watch("balance").next();
  const live = (await ingress.next()).accept();
  assert.deepEqual(
    live.subscriptions.map(({ watch }) => watch),
    [`${PATH}?eq=%22ada%22&order=desc`, `${PATH}/count`, "/Account/ada/balance"],
  );
  live.emit("value", { id: "0", resume: "a", value: PAGE });
  assert.deepEqual((await page).value, PAGE);
  live.drop();

  const resumed = (await ingress.next()).accept();
  assert.equal(resumed.subscriptions[0].resume, "a");
  resumed.emit("unchanged", { id: "0" });
  resumed.emit("error", { id: "0", status: 403, error: refusal(403) });
  resumed.emit("value", { id: "1", resume: "b", value: { count: 0, exact: true } });
  await assert.rejects(pages.next(), { name: "RefusedError", status: 403 });
  assert.deepEqual((await count).value, { count: 0, exact: true });
});

test("changed_index_ends_open_pages_and_refuses_later_queries", async (t) => {
  const { ingress, client } = await connect(t);
  const pages = client.index("Ticket", "mine").watch();
  const page = pages.next();
  const live = (await ingress.next()).accept();
  live.emit("value", { id: "0", resume: "a", value: { fields: "owner,rank", ...PAGE } });
  assert.deepEqual((await page).value, PAGE);
  live.emit("value", { id: "0", resume: "b", value: { fields: "rank,owner", ...PAGE } });
  await assert.rejects(pages.next(), { name: "RefusedError", status: 409 });
  await live.closed;

  const count = client.index("Ticket", "mine").count();
  const request = await ingress.next();
  request.respond(200, '{"fields":"rank,owner","count":0,"exact":true}');
  await assert.rejects(count, { status: 409 });
  for (const { headers } of [live, request]) assert.equal(headers["x-abide-typed"], "1");
});

test("named_fields_are_sent_and_a_count_omits_the_end_cursor", async (t) => {
  const { ingress, client } = await connect(t);
  const index = client.index("Ticket", "mine", "owner,rank");
  void index.watch({ until: "c" }).next();
  void index.watchCount({ until: "c" }).next();
  assert.deepEqual(
    (await ingress.next()).subscriptions.map(({ watch }) => watch),
    [`${PATH}?fields=owner%2Crank&until=c`, `${PATH}/count?fields=owner%2Crank`],
  );
});
