// The measured handlers of samples/services/rust, for `bench-cost counts`.
const http2 = require("node:http2");
const restate = require("@restatedev/restate-sdk");

/**
 * @param {restate.ObjectSharedContext} ctx
 * @returns {Promise<number>}
 */
async function total(ctx) {
  return (await ctx.get("total")) ?? 0;
}

/**
 * @param {restate.ObjectContext} ctx
 * @param {number} amount
 */
async function add(ctx, amount) {
  const sum = (await total(ctx)) + amount;
  ctx.set("total", sum);
  return sum;
}

/**
 * @param {restate.Context} ctx
 * @param {string} item
 */
async function ship(ctx, item) {
  const packed = await ctx.run("pack", () => `${item} in a box`);
  const labelled = await ctx.run("label", () => `${packed} with a label`);
  return await ctx.run("hand over", () => `${labelled}, gone`);
}

const services = [
  restate.object({ name: "Cashback", handlers: { spend: add } }),
  restate.object({
    name: "Points",
    metadata: { "abide.turn": "true" },
    handlers: { add, total: restate.handlers.object.shared(total) },
  }),
  restate.service({ name: "Parcel", handlers: { ship } }),
];
http2.createServer(restate.createEndpointHandler({ services })).listen(Number(process.env.PORT), "127.0.0.1");
