import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Window } from "happy-dom";
import { StrictMode, createElement } from "react";
import { flushSync } from "react-dom";
import { createRoot } from "react-dom/client";

import { useClient, useCount, useFind, usePresence, useStream, useWatch } from "../src/react.js";
import { connect, failure, member, refusal } from "./ingress.js";

/** @import { TestContext } from "node:test" */
/** @import { Client } from "../src/index.js" */

const window = new Window();
Object.assign(globalThis, { window });

/** @param {{ client: Client, owner: string }} props */
function Balance({ client, owner }) {
  const { value, error, isLoading } = useWatch(client.object("Account", owner), "balance", { currency: "EUR" });
  return `${owner}: ${isLoading ? "loading" : (value ?? error?.status)}`;
}

/** @param {{ client: Client, owner: string }} props */
function Tickets({ client, owner }) {
  const index = client.index("Ticket", "mine");
  const page = useFind(index, { eq: [owner] });
  const total = useCount(index, { eq: [owner] });
  if (page.isLoading || total.isLoading) return "loading";
  return `${page.error?.status ?? page.value?.hits.map(({ key }) => key)} of ${total.value?.count}`;
}

/** @param {{ client: Client, owner: string }} props */
function Answer({ client, owner }) {
  const discard = (/** @type {unknown} */ entry) => (typeof entry === "number" ? entry : undefined);
  const { value, error, isLoading } = useStream(client.object("Agent", owner), "events", { discard });
  return isLoading ? "loading" : `[${value ?? error?.status}]`;
}

/**
 * The owner names the board and the value, as in `7:left`.
 * @param {{ client: Client, owner: string }} props
 */
function Viewers({ client, owner }) {
  const [key, place] = owner.split(":");
  const { value, id, error, isLoading } = usePresence(client.object("Board", key), "viewers", { place }, "red");
  return isLoading ? "loading" : `${error?.status ?? `${id} in ${value?.map((other) => other.id)}`}`;
}

/**
 * Mounts a root in strict mode, which runs each effect twice.
 * @param {TestContext} t
 * @param {typeof Balance} component
 */
function mount(t, component = Balance) {
  const element = window.document.createElement("div");
  const root = createRoot(/** @type {never} */ (element));
  t.after(() => root.unmount());
  return {
    root,
    /**
     * @param {Client} client
     * @param {string} owner
     */
    render(client, owner) {
      flushSync(() => root.render(createElement(StrictMode, null, createElement(component, { client, owner }))));
      return element.textContent;
    },
    /** @param {string} text */
    async shows(text) {
      while (element.textContent !== text) await sleep(5, undefined, { signal: t.signal });
    },
  };
}

test("hook_shows_each_state_and_closes_on_unmount", async (t) => {
  const { ingress, client } = await connect(t);
  const page = mount(t);
  assert.equal(page.render(client, "ada"), "ada: loading");
  const live = (await ingress.next()).accept();
  assert.deepEqual(live.subscriptions, [{ id: "0", watch: "/Account/ada/balance", argument: { currency: "EUR" } }]);
  live.emit("failure", { id: "0", resume: "a", error: failure(404) });
  await page.shows("ada: 404");
  live.emit("value", { id: "0", resume: "b", value: 5 });
  await page.shows("ada: 5");

  assert.equal(page.render(client, "ada"), "ada: 5");
  live.emit("value", { id: "0", resume: "c", value: 6 });
  await page.shows("ada: 6");
  page.root.unmount();
  await live.closed;
  assert.equal(ingress.received.length, 1);
});

test("hook_drops_its_value_for_another_key_client_or_refusal", async (t) => {
  const { ingress, client } = await connect(t);
  const page = mount(t);
  page.render(client, "ada");
  (await ingress.next()).accept().emit("value", { id: "0", resume: "a", value: 5 });
  await page.shows("ada: 5");

  assert.equal(page.render(client, "bob"), "bob: loading");
  (await ingress.next()).accept().emit("value", { id: "0", resume: "a", value: 7 });
  await page.shows("bob: 7");

  const other = await connect(t);
  assert.equal(page.render(other.client, "bob"), "bob: loading");
  const live = (await other.ingress.next()).accept();
  live.emit("value", { id: "0", resume: "a", value: 8 });
  await page.shows("bob: 8");
  live.emit("error", { id: "0", status: 403, error: refusal(403) });
  await page.shows("bob: 403");
});

test("query_hooks_after_a_change_of_the_query_drop_their_values", async (t) => {
  const { ingress, client } = await connect(t);
  const page = mount(t, Tickets);
  page.render(client, "ada");
  const live = (await ingress.next()).accept();
  live.emit("value", { id: "0", resume: "a", value: { hits: [{ key: "t-1", values: ["ada"] }], next: "c" } });
  live.emit("value", { id: "1", resume: "a", value: { count: 2, exact: true } });
  await page.shows("t-1 of 2");
  assert.equal(page.render(client, "ada"), "t-1 of 2");
  live.emit("error", { id: "0", status: 403, error: refusal(403) });
  await page.shows("403 of 2");

  assert.equal(page.render(client, "bob"), "loading");
  assert.deepEqual(
    (await ingress.next()).subscriptions.map(({ watch }) => watch),
    ["/restate/index/Ticket/mine?eq=%22bob%22", "/restate/index/Ticket/mine/count?eq=%22bob%22"],
  );
});

test("stream_hook_drops_discarded_entries_and_keeps_a_closed_log", async (t) => {
  const { ingress, client } = await connect(t);
  const page = mount(t, Answer);
  assert.equal(page.render(client, "ada"), "loading");
  const live = (await ingress.next()).accept();
  live.emit("entries", { id: "0", resume: "a", entries: ["old", 3, "ask", "one", "two"], upToDate: true });
  await page.shows("[ask,one,two]");
  live.emit("entries", { id: "0", resume: "b", entries: [2, "uno"], upToDate: true });
  live.emit("end", { id: "0" });
  await page.shows("[ask,uno]");
  await live.closed;
  assert.equal(page.render(client, "ada"), "[ask,uno]");

  assert.equal(page.render(client, "bob"), "loading");
  (await ingress.next()).accept().emit("error", { id: "0", status: 410, error: refusal(410) });
  await page.shows("[410]");
});

test("hook_on_a_closed_client_shows_an_error", async (t) => {
  const { ingress, client } = await connect(t);
  const page = mount(t);
  page.render(client, "ada");
  (await ingress.next()).accept().emit("value", { id: "0", resume: "a", value: 5 });
  await page.shows("ada: 5");
  client.close();
  await page.shows("ada: 0");
  page.render(client, "bob");
  await page.shows("bob: 0");
});

test("owned_client_survives_strict_mode_and_closes_with_its_user", async (t) => {
  const { ingress, client: unused } = await connect(t);
  /** @type {Map<string, Client>} */
  const clients = new Map();
  const page = mount(t, ({ owner }) => {
    const client = useClient({ url: [ingress.url], token: () => owner }, owner);
    clients.set(owner, client);
    return Balance({ client, owner });
  });
  for (const owner of ["ada", "bob"]) {
    assert.equal(page.render(unused, owner), `${owner}: loading`);
    const live = (await ingress.next()).accept();
    assert.equal(live.headers.authorization, `Bearer ${owner}`);
    live.emit("value", { id: "0", resume: "a", value: 5 });
    await page.shows(`${owner}: 5`);
    assert.equal(page.render(unused, owner), `${owner}: 5`);
  }
  page.root.unmount();
  for (const client of clients.values()) await assert.rejects(client.attach("inv_1"), { name: "AbortError" });
});

test("presence_hook_joins_once_sends_new_values_and_leaves_on_unmount", async (t) => {
  const { ingress, client } = await connect(t);
  const page = mount(t, Viewers);
  assert.equal(page.render(client, "7:left"), "loading");
  const live = (await ingress.next()).accept().admit([member("bob", null)]);
  assert.deepEqual(
    live.subscriptions.map(({ join, argument, value }) => [join, argument, value]),
    [["/Board/7/viewers", "red", { place: "left" }]],
  );
  await page.shows("me in me,bob");

  assert.equal(page.render(client, "7:right"), "me in me,bob");
  assert.deepEqual(JSON.parse((await ingress.next()).body).value, { place: "right" });
  page.root.unmount();
  await live.closed;
  assert.equal(ingress.received.length, 2);
});

test("presence_hook_for_another_key_sends_its_value_only_there", async (t) => {
  const { ingress, client } = await connect(t);
  const page = mount(t, Viewers);
  page.render(client, "7:left");
  const first = (await ingress.next()).accept().admit();
  await page.shows("me in me");

  assert.equal(page.render(client, "8:right"), "loading");
  const [{ join, secret, value }, ...others] = (await ingress.next()).subscriptions;
  assert.deepEqual([join, value, others], ["/Board/8/viewers", { place: "right" }, []]);
  assert.notEqual(secret, first.subscriptions[0].secret);
});

test("presence_hook_with_too_large_a_value_shows_an_error_until_one_fits", async (t) => {
  const { ingress, client } = await connect(t);
  const page = mount(t, Viewers);
  page.render(client, "7:left");
  (await ingress.next()).accept().admit();
  await page.shows("me in me");

  page.render(client, `7:${"x".repeat(1024)}`);
  await page.shows("413");
  page.render(client, "7:right");
  assert.deepEqual((await ingress.next()).accept().admit().subscriptions[0].value, { place: "right" });
  await page.shows("me in me");
});
