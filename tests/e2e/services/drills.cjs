// The deployment of the monitoring drills. It mirrors the native handlers in `src/bin/e2e-apps/drills.rs`.
const { existsSync, writeFileSync } = require("node:fs");
const http2 = require("node:http2");
const timers = require("node:timers/promises");
const restate = require("@restatedev/restate-sdk");

const WEEK = { days: 7 };
const MONTH = { days: 30 };
const POLL_INTERVAL_MS = 50;
// Short steps count as progress, however long a test takes.
const POLLS_PER_STEP = 40;

// Keeps an attempt running until the test creates the file `gate`.
async function workUntil(ctx, gate) {
  const poll = async () => {
    for (let polls = 0; polls < POLLS_PER_STEP && !existsSync(gate); polls++) await timers.setTimeout(POLL_INTERVAL_MS);
    return existsSync(gate);
  };
  let isOpen = false;
  while (!isOpen) isOpen = await ctx.run("unbounded-poll", poll);
}

function refuseConnection() {
  throw new Error("connection refused");
}

const withRetries = (retryPolicy, handler) => restate.handlers.handler({ retryPolicy }, handler);

const shop = restate.service({
  name: "RemoteShop",
  handlers: {
    render: withRetries({ initialInterval: 10, maxAttempts: 3, onMaxAttempts: "kill" }, async (_ctx, isBroken) => {
      if (isBroken) throw new TypeError("the template is missing");
    }),
    import: async () => {
      throw new TypeError("the column is missing");
    },
    charge: async (ctx) => ctx.run("unbounded-charge", refuseConnection),
    quote: async (ctx, isDown) => {
      if (isDown) await ctx.awakeable().promise.orTimeout(20);
    },
    refund: withRetries({ initialInterval: 10, maxAttempts: 2, onMaxAttempts: "pause" }, async (ctx) =>
      ctx.run("unbounded-refund", refuseConnection)),
    notify: async () => {
      throw new restate.TerminalError("the customer is unknown", { errorCode: 404 });
    },
    encode: workUntil,
    upload: workUntil,
    search: async () => {},
    profile: async () => {},
    withdraw: async (_ctx, isCovered) => {
      if (!isCovered) throw new restate.TerminalError("the balance is too low", { errorCode: 422 });
    },
    mail: withRetries({ initialInterval: 1000 }, async (ctx, mishap) => {
      await ctx.run("unbounded-mail", () => {
        if (existsSync(mishap)) return;
        writeFileSync(mishap, "");
        throw new Error("connection reset");
      });
    }),
    reserve: async (ctx) => ctx.sleep(MONTH),
    renew: async (ctx) => {
      await ctx.sleep(WEEK);
      await ctx.sleep(MONTH);
    },
  },
});

const till = restate.object({
  name: "RemoteTill",
  handlers: {
    audit: async (ctx) => ctx.sleep(MONTH),
    count: async () => {},
    print: workUntil,
    remind: workUntil,
  },
});

const services = [shop, till];
http2.createServer(restate.createEndpointHandler({ services })).listen(Number(process.env.PORT), "127.0.0.1");
