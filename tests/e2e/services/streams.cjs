// Reads the streams at the URLs in the arguments with the Durable Streams client, each in all three modes, until they are closed.
// Prints one line of JSON for each batch, and one whenever the client gives up and the reader resumes.
const { setTimeout: sleep } = require("node:timers/promises");
const { stream } = require("@durable-streams/client");

const MODES = { "catch-up": false, "long-poll": "long-poll", sse: "sse" };
const PAUSE_MS = 50;
const backoffOptions = { initialDelay: PAUSE_MS, maxDelay: 4 * PAUSE_MS, multiplier: 1.3 };

// Passes batches to `accept` until the client stops. The client reads ahead, so `closed` can settle before the last batch arrives.
async function follow(response, accept) {
  let offset = response.startOffset;
  let active = true;
  try {
    await new Promise((resolve, reject) => {
      const isComplete = () => response.streamClosed && offset === response.offset;
      response.subscribeJson((batch) => {
        if (!active) return;
        offset = batch.offset;
        accept(batch.items, offset);
        if (isComplete()) resolve();
      });
      response.closed.then(() => {
        if (isComplete()) resolve();
        else if (!response.streamClosed) reject(new Error("the client stopped before the close"));
      }, reject);
    });
  } finally {
    active = false;
  }
}

async function read(url, mode) {
  const print = (fields) => console.log(JSON.stringify({ reader: `${mode} ${url}`, ...fields }));
  let offset = "-1";
  const accept = (entries, next) => {
    offset = next;
    if (entries.length > 0) print({ entries });
  };
  for (;;) {
    try {
      const response = await stream({ url, offset, live: MODES[mode], backoffOptions, warnOnHttp: false });
      if (MODES[mode]) await follow(response, accept);
      else accept(await response.json(), response.offset);
      if (response.streamClosed) return;
    } catch (error) {
      // A refusal or a malformed response is a fault of the node, unlike a broken connection.
      if (error.status || error.code === "PARSE_ERROR") throw error;
      print({ resumed: `${mode}: ${error.message}` });
    }
    await sleep(PAUSE_MS);
  }
}

const readers = process.argv.slice(2).flatMap((url) => Object.keys(MODES).map((mode) => read(url, mode)));
Promise.all(readers).catch((error) => {
  console.error(error);
  process.exit(1);
});
