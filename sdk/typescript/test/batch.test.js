import assert from "node:assert/strict";
import { test } from "node:test";

import { connect } from "./ingress.js";

/** @param {number} code */
const refusal = (code) => ({ error: { code, source: "ingress" } });

test("batch_repeats_only_transient_items_with_their_keys", async (t) => {
  const { ingress, client, account } = await connect(t);
  const part = account.part("deposit", 1);
  const pending = client.batch([part, part, part, { ...part, idempotencyKey: "own" }], { idempotencyKey: "b" });
  const failure = { error: { code: 503, source: "invocation" } };
  (await ingress.next()).respond(200, JSON.stringify([{ output: null }, failure, refusal(503), refusal(429)]));
  const retry = await ingress.next();
  retry.respond(200, '[{"output":2},{"output":1152921504606846977}]');
  const results = (await pending).map(({ value, error }) => error?.name ?? value);
  assert.deepEqual(results, [null, "InvocationError", 2, 2n ** 60n + 1n]);
  assert.equal(retry.line, "POST /restate/batch/call");
  assert.equal(retry.headers["idempotency-key"], undefined);
  assert.deepEqual(JSON.parse(retry.body), [
    { ...part, idempotencyKey: "b-2" },
    { ...part, idempotencyKey: "own" },
  ]);
});

test("item_refused_after_a_lost_response_has_an_unknown_outcome", async (t) => {
  const { ingress, client, account } = await connect(t);
  const pending = client.sendBatch([account.part("open"), account.part("close")], { delay: "1s" });
  const lost = await ingress.next();
  lost.drop();
  const retry = await ingress.next();
  retry.respond(200, JSON.stringify([{ invocationId: "inv_1", status: "Accepted" }, refusal(403)]));
  const [first, second] = await pending;
  assert.equal(retry.line, "POST /restate/batch/send?delay=1s");
  assert.equal(retry.body, lost.body);
  assert.equal(first.value?.invocationId, "inv_1");
  assert.equal(second.error?.name, "OutcomeUnknownError");
  assert.equal(second.error?.idempotencyKey, JSON.parse(lost.body)[1].idempotencyKey);
});

test("refused_retry_keeps_the_earlier_results", async (t) => {
  const { ingress, client, account } = await connect(t);
  const pending = client.batch([account.part("open"), account.part("close")]);
  (await ingress.next()).respond(200, JSON.stringify([{ output: 1 }, refusal(429)]));
  (await ingress.next()).respond(403, JSON.stringify(refusal(403).error));
  const [first, second] = await pending;
  assert.equal(first.value, 1);
  assert.equal(second.error?.status, 403);
});

test("full_disk_ends_the_batch_before_a_later_item_overtakes", async (t) => {
  const { ingress, client, account } = await connect(t);
  const pending = client.batch([account.part("open"), account.part("close")]);
  (await ingress.next()).respond(200, JSON.stringify([refusal(507), refusal(429)]));
  const statuses = (await pending).map(({ error }) => error?.status);
  assert.deepEqual(statuses, [507, 429]);
});
