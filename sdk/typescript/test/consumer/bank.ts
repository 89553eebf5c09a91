// A program on the `bank` sample. The manual includes its anchors, and `package.js` compares its output.

import { Client } from "@abide/client";

import type { paths as Account } from "./Account.js";

const client = new Client<Account>({ url: "http://localhost:8080" });
await client.object("Account", "alice").call("deposit", 70);
await client.object("Account", "bob").call("deposit", 30);

// ANCHOR: find
const byBalance = client.index("Account", "by_balance");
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
