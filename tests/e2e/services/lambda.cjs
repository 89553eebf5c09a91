// Serves the SDK's Lambda handler over the runtime API. AWS's own runtime client for Node.js needs a long native build.
const { createHash, randomBytes } = require("node:crypto");
const { setTimeout } = require("node:timers/promises");
const restate = require("@restatedev/restate-sdk/lambda");

const edge = restate.object({
  name: "Edge",
  handlers: {
    echo: async (_ctx, text) => text,
    noise: async (_ctx, bytes) => randomBytes(bytes).toString("base64"),
    steps: async (ctx) => (await ctx.run(() => 1)) + (await ctx.run(() => 2)) + (await ctx.run(() => 3)),
    // Adds over half of the largest request, even when compressed, and returns the previous name.
    grow: async (ctx, name) => {
      const previous = await ctx.get("last");
      ctx.set(name, createHash("shake256", { outputLength: 2400 << 10 }).update(name).digest("base64"));
      await ctx.run(() => 1);
      ctx.set("last", name);
      return previous;
    },
    shrinkTurn: restate.handlers.object.exclusive({ metadata: { "abide.turn": "true" } }, async (ctx) => {
      const keys = (await ctx.stateKeys()).sort();
      ctx.clear(await ctx.get("last"));
      return [keys, await ctx.get("absent")];
    }),
    crash: async () => process.exit(1),
    slowTurn: restate.handlers.object.exclusive({ metadata: { "abide.turn": "true" } }, (_ctx, ms) => setTimeout(ms, "late")),
  },
});

exports.serve = async (services, identityKeys) => {
  const handler = restate.createEndpointHandler({ services: [...services, edge], identityKeys });
  const base = `http://${process.env.AWS_LAMBDA_RUNTIME_API}/2018-06-01/runtime/invocation`;
  for (;;) {
    const next = await fetch(`${base}/next`);
    const awsRequestId = next.headers.get("lambda-runtime-aws-request-id");
    const result = await handler(await next.json(), { awsRequestId });
    const sent = await fetch(`${base}/${awsRequestId}/response`, { method: "POST", body: JSON.stringify(result) });
    await sent.text();
  }
};
