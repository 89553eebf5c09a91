import assert from "node:assert/strict";
import { test } from "node:test";

import { connect } from "./ingress.js";

/** @import { TestContext } from "node:test" */

/** @param {TestContext} t */
async function connectWithParts(t) {
  const { ingress, client, account } = await connect(t);
  const parts = [account.part("withdraw", 2n ** 60n), client.object("Account", "..").part("balance")];
  return { ingress, client, parts };
}

test("transaction_after_a_lost_response_repeats_its_parts_and_key", async (t) => {
  const { ingress, client, parts } = await connectWithParts(t);
  const results = client.transaction(parts);
  const lost = await ingress.next();
  lost.drop();
  const retry = await ingress.next();
  retry.respond(200, "[null,1152921504606846977]");
  assert.deepEqual(await results, [null, 2n ** 60n + 1n]);
  assert.equal(retry.line, "POST /restate/call/abide.transaction/run");
  assert.equal(
    retry.body,
    '[{"service":"Account","key":"ada","handler":"withdraw","input":1152921504606846976},' +
      '{"service":"Account","key":"..","handler":"balance"}]',
  );
  assert.ok(lost.headers["idempotency-key"]);
  assert.equal(retry.headers["idempotency-key"], lost.headers["idempotency-key"]);
});

test("sent_transaction_has_its_delay_and_key", async (t) => {
  const { ingress, client, parts } = await connectWithParts(t);
  const sent = client.sendTransaction(parts, { delay: "10s", idempotencyKey: "rent" });
  const request = await ingress.next();
  request.respond(202, '{"invocationId":"inv_1","status":"Accepted"}');
  assert.equal((await sent).invocationId, "inv_1");
  assert.equal(request.line, "POST /restate/send/abide.transaction/run?delay=10s");
  assert.equal(request.headers["idempotency-key"], "rent");
});

test("errors_have_the_part_and_the_taken_field", async (t) => {
  const { ingress, client, parts } = await connectWithParts(t);
  const cases = [
    {
      body: { code: 409, source: "invocation", metadata: { "abide.part": "0", "abide.field": "email" } },
      error: { name: "InvocationError", part: 0, takenField: "email" },
    },
    { body: { code: 403, source: "ingress", metadata: { "abide.part": "1" } }, error: { name: "RefusedError", part: 1 } },
    { body: { code: 400, source: "ingress" }, error: { name: "RefusedError", part: undefined } },
  ];
  for (const { body, error } of cases) {
    const results = client.transaction(parts);
    (await ingress.next()).respond(body.code, JSON.stringify(body));
    await assert.rejects(results, error);
  }
});

test("withheld_result_after_a_lost_response_is_a_known_outcome", async (t) => {
  const { ingress, client, parts } = await connectWithParts(t);
  const results = client.transaction(parts);
  (await ingress.next()).drop();
  (await ingress.next()).respond(410, '{"code":410,"source":"invocation","abide_code":"AB0435"}');
  await assert.rejects(results, { name: "InvocationError", isWithheld: true });
});

test("part_ignores_later_changes_of_its_argument", async (t) => {
  const { account } = await connect(t);
  const argument = { amount: 1 };
  const part = account.part("deposit", argument);
  argument.amount = 2;
  assert.deepEqual(part.input, { amount: 1 });
});

test("promise_as_a_part_is_a_type_error", async (t) => {
  const { client, parts } = await connectWithParts(t);
  // @ts-expect-error: a program without types can pass a call
  await assert.rejects(client.transaction([parts[0], Promise.resolve(1)]), /TypeError.*already started/);
});
