import assert from "node:assert/strict";
import { test } from "node:test";

import { readEvents } from "../src/events.js";
import { parse, stringify } from "../src/json.js";

test("integers_beyond_a_number_round_trip", () => {
  const text =
    '[18446744073709551615,-9007199254740993,9007199254740991,0.1234567890123456,"\\" 18446744073709551615"]';
  const value = [2n ** 64n - 1n, -(2n ** 53n) - 1n, 2 ** 53 - 1, 0.1234567890123456, '" 18446744073709551615'];
  assert.deepEqual(parse(text), value);
  assert.equal(stringify(value), text);
  assert.deepEqual(parse("[10000000000000000000.0,1e21]"), [1e19, 1e21]);
});

test("large_text_with_escapes_is_parsed", () => {
  const value = ['"'.repeat(1 << 20), 2n ** 60n];
  assert.deepEqual(parse(stringify(value) ?? ""), value);
});

test("values_that_json_would_replace_are_refused", () => {
  for (const value of [NaN, { deep: [Infinity] }, new Map([[1, 2]]), new Set([1]), () => 1, [() => 1]]) {
    assert.throws(() => stringify(value), TypeError);
  }
  const binary = [new Blob(["a"]), new ArrayBuffer(1), new Uint8Array(1), new FormData()];
  for (const value of [...binary, new Date(NaN), Promise.resolve(), /a/, new Error("a"), Symbol("a"), [1].values()]) {
    assert.throws(() => stringify({ value }), TypeError, String(value));
  }
});

test("values_with_a_json_form_are_kept", () => {
  class Point {
    x = 1;
    move = () => {};
  }
  const values = [new Date(0), new URL("http://a.test"), new Point(), Object.create(null), { a: undefined }, undefined];
  assert.equal(stringify(values), JSON.stringify(values));
});

test("events_survive_every_split", async () => {
  const bytes = new TextEncoder().encode(
    'event: value\ndata: "🦀"\n\n: comment\nevent: end\ndata: 1\n\nevent: cut\ndata: 2',
  );
  for (let at = 0; at <= bytes.length; at++) {
    const body = new ReadableStream({
      start(controller) {
        controller.enqueue(bytes.slice(0, at));
        controller.enqueue(bytes.slice(at));
        controller.close();
      },
    });
    const events = [];
    for await (const { name, data } of readEvents(body, () => {})) events.push([name, parse(data)]);
    assert.deepEqual(events, [
      ["value", "🦀"],
      ["end", 1],
    ]);
  }
});
