// The deployment of the ordinary day. Each step writes `begun ID` and `ended ID` to the ledger.
const { appendFile } = require("node:fs/promises");
const http2 = require("node:http2");
const timers = require("node:timers/promises");
const restate = require("@restatedev/restate-sdk");

const SHORT_STEP_MS = 10;

async function effect(id, lengthMs) {
  await appendFile(process.env.E2E_LEDGER, `begun ${id}\n`);
  await timers.setTimeout(lengthMs);
  await appendFile(process.env.E2E_LEDGER, `ended ${id}\n`);
}

const courier = restate.object({
  name: "Courier",
  handlers: {
    deliver: async (ctx, stepMs) => {
      await ctx.run("collect", () => effect(`${ctx.key}/collect`, SHORT_STEP_MS));
      await ctx.run("drive", () => effect(`${ctx.key}/drive`, stepMs));
      ctx.set("delivered", true);
    },
  },
});
const services = [courier];
http2.createServer(restate.createEndpointHandler({ services })).listen(Number(process.env.PORT), "127.0.0.1");
