// Follows `watched.cjs` with Abide's client, through a change of the service's settings and its removal.
import assert from "node:assert/strict";

import { Client } from "../../../sdk/typescript/src/index.js";

const [url, admin, deployment] = process.argv.slice(2);
const client = new Client({ url });
const board = client.object("Board", "k");
const doubled = board.watch("times", 2);
const next = async () => (await doubled.next()).value.value;

assert.equal(await next(), 0);
await board.call("add", 3);
assert.equal(await next(), 6);
assert.equal(await board.read("times", 5), 15);

const body = JSON.stringify({ idempotency_retention: "2h" });
const headers = { "content-type": "application/json" };
assert.ok((await fetch(`${admin}/services/Board`, { method: "PATCH", headers, body })).ok);
await board.call("add", 1);
assert.equal(await next(), 8);

assert.ok((await fetch(`${admin}/deployments/${deployment}?force=true`, { method: "DELETE" })).ok);
await assert.rejects(next(), { status: 404 });
client.close();
