// Shared handlers for the tests of watches. `LABEL` tells the results of two deployments apart.
const http2 = require("node:http2");
const { setTimeout } = require("node:timers/promises");
const restate = require("@restatedev/restate-sdk");

const { shared } = restate.handlers.object;
const points = async (ctx) => (await ctx.get("points")) ?? 0;
/** The result of `moody`. It is outside of the state, so that it changes without a commit. */
let mood = "fine";

const board = restate.object({
  name: "Board",
  metadata: { "abide.turn": "true", "abide.watch": "true" },
  handlers: {
    add: async (ctx, amount) => ctx.set("points", (await points(ctx)) + amount),
    points: shared(points),
    label: shared(async () => process.env.LABEL),
    times: shared(
      { input: restate.serde.json.schema({ type: "number" }) },
      async (ctx, factor) => factor * (await points(ctx)),
    ),
    greet: shared(async (ctx) => `${ctx.request().headers.get("x-user")} has ${await points(ctx)}`),
    step: shared(async (ctx) => ((await points(ctx)) === 0 ? await ctx.run("step", () => 0) : await points(ctx))),
    send: shared(async (ctx) => void ctx.objectSendClient({ name: "Board" }, ctx.key).add(1)),
    flow: shared({ metadata: { "abide.turn": "false" } }, points),
    plain: shared({ metadata: { "abide.watch": "false" } }, async (_ctx, input) => input ?? "no input"),
    bytes: shared({ output: restate.serde.binary }, async () => new Uint8Array([255])),
    size: shared({ input: restate.serde.binary }, async (_ctx, bytes) => bytes.length),
    setMood: shared(async (_ctx, next) => void (mood = next)),
    moody: shared(async (ctx) => {
      if (mood === "broken") throw new Error("a secret cause");
      if (mood === "slow") await setTimeout(60_000);
      return await points(ctx);
    }),
  },
});
const undeclared = restate.object({
  name: "Undeclared",
  metadata: { "abide.turn": "true" },
  handlers: { plain: shared(async (_ctx, input) => input ?? "no input") },
});
const services = [board, undeclared];
http2.createServer(restate.createEndpointHandler({ services })).listen(Number(process.env.PORT), "127.0.0.1");
