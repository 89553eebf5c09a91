// The client library for TypeScript against the ingress at the first argument. Ends with an error where an answer is not what it should be.
const assert = require("node:assert/strict");
const { connect, rpc } = require("@restatedev/restate-sdk-clients");

const [, , url, key] = process.argv;
const ACCOUNT = { name: "Account" };

async function main() {
  const ingress = connect({ url, headers: { Authorization: `Bearer ${process.env.TOKEN}` } });
  const account = ingress.objectClient(ACCOUNT, key);
  // A call that is repeated is the same one.
  for (let time = 0; time < 2; time++) {
    assert.equal(await account.deposit(5, rpc.opts({ idempotencyKey: "first" })), 5);
  }
  assert.equal(await account.balance(), 5);

  const later = rpc.sendOpts({ delay: { milliseconds: 10 }, idempotencyKey: "second" });
  const sent = await ingress.objectSendClient(ACCOUNT, key).deposit(2, later);
  assert.equal(sent.status, "Accepted");
  assert.equal(await ingress.result(sent), 7);

  await assert.rejects(
    async () => { await ingress.serviceClient({ name: "Nobody" }).call(1); },
    (error) => error.status === 404,
  );

  const delivery = ingress.workflowClient({ name: "Delivery" }, key);
  assert.equal((await delivery.workflowSubmit("Elm Street")).status, "Accepted");
  assert.equal((await delivery.workflowSubmit("Elm Street")).status, "PreviouslyAccepted");
  assert.equal((await delivery.workflowOutput()).ready, false);
  await delivery.arrived("thanks");
  assert.equal(await delivery.workflowAttach(), "Elm Street: thanks");
  assert.equal((await delivery.workflowOutput()).result, "Elm Street: thanks");
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
