// Every operation of the SDK, for tests. `probe.py` answers the same.
const restate = require("@restatedev/restate-sdk");

const NAME = process.env.NAME;
const json = { inputSerde: restate.serde.json, outputSerde: restate.serde.json };
const attempts = new Map();

const probe = restate.object({
  name: NAME,
  handlers: {
    state: async (ctx) => {
      ctx.set("a", 1);
      ctx.set("b", "two");
      const both = (await ctx.stateKeys()).sort();
      const a = await ctx.get("a");
      ctx.clear("a");
      const gone = await ctx.get("a");
      const b = await ctx.get("b");
      ctx.clearAll();
      return [both, a, gone, b, await ctx.stateKeys()];
    },
    refuse: async (ctx) => {
      ctx.set("kept", true);
      throw new restate.TerminalError("no", { errorCode: 418 });
    },
    kept: restate.handlers.object.shared(async (ctx) => (await ctx.get("kept")) ?? false),
    steps: async (ctx) => {
      const policy = { initialRetryInterval: 5, maxRetryInterval: 5 };
      const third = await ctx.run("third", () => {
        const before = attempts.get(ctx.key) ?? 0;
        attempts.set(ctx.key, before + 1);
        if (before < 2) throw new Error("not yet");
        return before;
      }, policy);
      const given = await ctx.run("never", () => { throw new Error("never"); }, { ...policy, maxRetryAttempts: 2 })
        .then(() => "done", (error) => (error instanceof restate.TerminalError ? "given up" : "?"));
      return [third, given];
    },
    together: async (ctx) => {
      const add = (amount) => ctx.genericCall({ service: "Account", method: "deposit", key: ctx.key, parameter: amount, ...json });
      const both = await restate.RestatePromise.all([add(1), ctx.run("two", () => 2), ctx.sleep(30).map(() => "slept")]);
      const first = await restate.RestatePromise.race([ctx.sleep(600_000).map(() => "late"), ctx.sleep(10).map(() => "early")]);
      return [both, first];
    },
    awakeable: async (ctx) => {
      const { id, promise } = ctx.awakeable();
      ctx.genericSend({ service: NAME, method: "wake", key: ctx.key, parameter: id, inputSerde: restate.serde.json });
      return promise;
    },
    wake: restate.handlers.object.shared(async (ctx, id) => { ctx.resolveAwakeable(id, "woken"); }),
    signal: async (ctx) => ctx.signal("go"),
    calls: async (ctx) => {
      const once = () => ctx.genericCall(
        { service: "Account", method: "deposit", key: ctx.key, parameter: 5, idempotencyKey: "once", ...json });
      const same = [await once(), await once()];
      const sent = ctx.genericSend(
        { service: "Account", method: "deposit", key: ctx.key, parameter: 7, delay: 20, inputSerde: restate.serde.json });
      return [same, await ctx.attach(await sent.invocationId, restate.serde.json)];
    },
    cancelled: async (ctx) => {
      try {
        await ctx.sleep(600_000);
      } catch (error) {
        ctx.set("kept", true);
        throw error;
      }
    },
    request: restate.handlers.object.shared(async (ctx) => {
      const { headers, idempotencyKey } = ctx.request();
      return [headers.get("x-color") ?? null, headers.get("authorization") ?? null, ctx.rand.uuidv4()];
    }),
  },
  options: { inactivityTimeout: Number(process.env.INACTIVITY_MS), enableLazyState: process.env.LAZY === "1" },
});

const gate = restate.workflow({
  name: `${NAME}Gate`,
  handlers: {
    run: async (ctx) => ctx.promise("word"),
    open: async (ctx, word) => {
      const before = (await ctx.promise("word").peek()) ?? null;
      await ctx.promise("word").resolve(word);
      return before;
    },
  },
  options: { inactivityTimeout: Number(process.env.INACTIVITY_MS) },
});

const identityKeys = process.env.IDENTITY ? [process.env.IDENTITY] : undefined;
if (process.env.AWS_LAMBDA_RUNTIME_API) require("./lambda.cjs").serve([probe, gate], identityKeys);
else restate.serve({ services: [probe, gate], port: Number(process.env.PORT), identityKeys });
