// Services for the tests of imports and of limit rules. Each effect appends a line to the file `LEDGER`.
const fs = require("node:fs");
const http2 = require("node:http2");
const { setTimeout } = require("node:timers/promises");
const restate = require("@restatedev/restate-sdk");

const effect = (ctx, line) => ctx.run("effect", () => fs.appendFileSync(process.env.LEDGER, `${line}\n`));
const notes = async (ctx) => (await ctx.get("notes")) ?? [];
const signal = async (ctx, [id, value]) => ctx.invocation(id).signal("note").resolve(value);

const book = restate.object({
  name: "Book",
  handlers: {
    note: async (ctx, text) => {
      await effect(ctx, text);
      const all = [...(await notes(ctx)), text];
      ctx.set("notes", all);
      return all;
    },
    notes: restate.handlers.object.shared(notes),
    lock: async (ctx) => {
      const { id, promise } = ctx.awakeable();
      ctx.set("awakeable", id);
      const value = await promise;
      ctx.clear("awakeable");
      ctx.set("notes", [...(await notes(ctx)), value]);
    },
    awakeable: restate.handlers.object.shared(async (ctx) => await ctx.get("awakeable")),
    resolve: restate.handlers.object.shared(async (ctx, id) => ctx.resolveAwakeable(id, "from Restate")),
    listen: async (ctx) => {
      for (let count = 0; count < 2; count++) {
        const value = await ctx.signal("note");
        ctx.set("notes", [...(await notes(ctx)), value]);
      }
    },
    signal: restate.handlers.object.shared(signal),
    cancel: restate.handlers.object.shared(async (ctx, id) => ctx.cancel(id)),
    ownId: async (ctx) => ctx.request().id,
    // Acts on Restate while the command is off. The ledger's last awakeable receives the next order.
    agent: async (ctx) => {
      const orders = {
        remind: (key, text, delay) =>
          ctx.objectSendClient(book, key).note(text, restate.rpc.sendOpts({ delay, idempotencyKey: "k" })),
        cancel: (id) => ctx.cancel(id),
        resolve: (id, value) => ctx.resolveAwakeable(id, value),
        withdraw: async (key) => {
          const options = restate.rpc.sendOpts({ idempotencyKey: "k" });
          const id = await ctx.objectSendClient(book, key).compensate(options).invocationId;
          await signal(ctx, [id, "paid"]);
          ctx.cancel(id);
        },
      };
      for (;;) {
        const { id, promise } = ctx.awakeable();
        await effect(ctx, id);
        const [name, ...values] = await promise;
        if (name === "stop") return;
        await orders[name](...values);
      }
    },
    compensate: async (ctx) => {
      const seen = [];
      try {
        for (;;) seen.push(await ctx.signal("note"));
      } catch {
        // A second cancellation would end this sleep.
        await ctx.sleep(2000);
        ctx.set("notes", [...seen, "compensated"]);
      }
    },
    idle: restate.handlers.object.shared(async (ctx) => await ctx.signal("note")),
    refuse: async (ctx) => {
      await effect(ctx, `refused ${ctx.key}`);
      throw new restate.TerminalError("no", { errorCode: 422 });
    },
  },
});

const order = restate.workflow({
  name: "Order",
  handlers: {
    run: async (ctx, bookKey) => {
      await effect(ctx, `ordered ${ctx.key}`);
      ctx.set("book", bookKey);
      const payer = await ctx.promise("payer");
      return await ctx.objectClient(book, bookKey).note(`${payer} paid ${ctx.key}`);
    },
    pay: async (ctx, payer) => await ctx.promise("payer").resolve(payer),
    waive: restate.handlers.workflow.shared({ ingressPrivate: true }, async (ctx) => {
      await ctx.promise("payer").resolve("nobody");
    }),
    facts: async (ctx) => [await ctx.get("book"), await ctx.promise("payer").peek()],
  },
  // The import must then fetch the results from the ingress.
  options: { journalRetention: 0 },
});

const clerk = restate.service({
  name: "Clerk",
  handlers: {
    pay: async (ctx, key) => await ctx.workflowClient(order, key).pay("clerk"),
    cancel: async (ctx, id) => ctx.cancel(id),
    signal,
    idle: async (ctx, key) => await ctx.objectClient(book, key).idle(),
    attach: async (ctx, id) => await ctx.attach(id),
    waive: async (ctx, key) => await ctx.workflowClient(order, key).waive(),
    unlock: async (ctx, id) => ctx.resolveAwakeable(id, "unlocked"),
  },
});

/** The jobs that are running now, by name. `finish` ends one. */
const running = new Set();
const job = restate.service({
  name: "Job",
  handlers: {
    work: async (ctx, name) => {
      await ctx.run("work", async () => {
        running.add(name);
        while (running.has(name)) await setTimeout(10);
      });
      return ctx.request().limitKey ?? null;
    },
    delegate: async (ctx, name) =>
      await ctx.scope("s").serviceClient(job).work(name, restate.rpc.opts({ limitKey: "ada" })),
    running: async () => [...running].sort(),
    finish: async (_ctx, name) => running.delete(name),
  },
});

const services = [book, order, clerk, job];
http2.createServer(restate.createEndpointHandler({ services })).listen(Number(process.env.PORT), "127.0.0.1");
