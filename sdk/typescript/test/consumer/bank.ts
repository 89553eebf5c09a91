// A program on the `bank` sample. The manual includes its anchors, and `package.js` compares its output.

import { Client, InvocationError } from "@abide/client";

import type { paths as Account } from "./Account.js";

const client = new Client<Account>({ url: "http://localhost:8080" });
await client.object("Account", "alice").call("deposit", 70);
await client.object("Account", "bob").call("deposit", 30);

// ANCHOR: find
const byBalance = client.index("Account", "by_balance", "balance");
const page = await byBalance.find({ gte: 10, order: "desc", limit: 1 });
for (const { key, values } of page.hits) console.log(key, values[0]); // alice 70

for await (const { count } of byBalance.watchCount({ gte: 50 })) {
  console.log(count); // 1, and then: 2
  if (count === 2) break;
  await client.object("Account", "bob").call("deposit", 20);
}
// ANCHOR_END: find

console.log((await byBalance.count({ eq: [50] })).count);
for await (const { hits, next } of byBalance.watch({ order: "desc", after: page.next })) {
  console.log(hits.map(({ key }) => key).join(), next);
  break;
}

// ANCHOR: transaction
const alice = client.object("Account", "alice");
const bob = client.object("Account", "bob");
const [left] = await client.transaction([alice.part("withdraw", 30), bob.part("deposit", 30)]);
console.log(left); // 40

try {
  await client.transaction([bob.part("deposit", 500), alice.part("withdraw", 500)]);
} catch (error) {
  if (!(error instanceof InvocationError)) throw error;
  console.log(error.part, error.status); // 1 409
}
// ANCHOR_END: transaction

const audit = await client.sendTransaction([alice.part("balance"), bob.part("balance")], { delay: "10ms" });
console.log((await client.attach(audit)).join());

// ANCHOR: batch
const results = await client.batch([{ ...alice.part("deposit", 5), idempotencyKey: "gift" }, bob.part("withdraw", 500)]);
for (const { value, error } of results) console.log(error ? error.status : value); // 45, and then: 409
// ANCHOR_END: batch

const [sent] = await client.sendBatch([alice.part("balance")]);
if (sent.value) console.log((await client.attach(sent.value)).toFixed());
