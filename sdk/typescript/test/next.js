// Builds a Next.js application with the packed package, and follows its live list in Chromium through a restart of its
// proxy. It downloads Next.js, so CI does not run it: node test/next.js PATH_OF_BANK PATH_OF_CHROMIUM

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { createServer, request as forward } from "node:http";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { pipeline } from "node:stream";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import { Client } from "../src/index.js";
import { TIMEOUT_MS, run, startSample } from "./programs.js";

const PACKAGE = fileURLToPath(new URL("..", import.meta.url));
const DEPENDENCIES = ["next@16.5.3", "react@19.3.1", "react-dom@19.3.1", "playwright-core@1.66.1"];
const NEXT = "node_modules/next/dist/bin/next";
const APPLICATION = {
  "layout.js": `export default function Layout({ children }) {
      return <html><body>{children}</body></html>;
    }`,
  "page.js": `import { Client } from "@abide/client";
    import { List } from "./list.js";
    const client = new Client({ url: process.env.INGRESS_URL });
    export default async function Page() {
      return <><h1>{await client.object("Account", "alice").read("balance")}</h1><List /></>;
    }`,
  "list.js": `"use client";
    import { useEffect } from "react";
    import { useClient, useFind } from "@abide/client/react";
    export function List() {
      const client = useClient({ url: "/abide" });
      useEffect(() => void (window.client = client), [client]);
      const { value, error } = useFind(client.index("Account", "by_balance", "balance"), { order: "desc" });
      return <p>{error?.message ?? value?.hits.map((hit) => hit.key + "=" + hit.values).join()}</p>;
    }`,
};

/**
 * Returns the URL that `next start` prints.
 * @param {NodeJS.ReadableStream} output
 */
async function readUrl(output) {
  for await (const line of createInterface(output)) {
    const url = /http:\/\/127\.0\.0\.1:\d+/.exec(line);
    if (url) return url[0];
  }
  throw new Error("Next.js ended without serving");
}

/**
 * Serves the ingress below `/abide`, and the application elsewhere.
 * @param {string} ingress
 * @param {string} application
 */
async function startProxy(ingress, application) {
  let hasRoutes = true;
  const server = createServer((request, response) => {
    if (!hasRoutes) return void response.writeHead(404).end("no route");
    const { url = "", method, headers } = request;
    const target = url.startsWith("/abide/") ? ingress + url.slice("/abide".length) : application + url;
    const upstream = forward(target, { method, headers }, (answer) => {
      pipeline(answer, response.writeHead(answer.statusCode ?? 502, answer.headers), () => {});
    });
    request.pipe(upstream).on("error", () => response.destroy());
    response.on("close", () => upstream.destroy());
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
  return {
    url: `http://127.0.0.1:${port}`,
    stop: () => server.close().closeAllConnections(),
    /** Listens again, and answers 404 until `discovery` resolves. @param {Promise<unknown>} discovery */
    async restart(discovery) {
      hasRoutes = false;
      server.listen(port, "127.0.0.1");
      await discovery;
      hasRoutes = true;
    },
  };
}

test("next_application_in_chromium", { timeout: 3 * TIMEOUT_MS }, async (t) => {
  const project = await mkdtemp(join(tmpdir(), "abide-next-"));
  /** @type {(() => unknown)[]} */
  const cleanups = [() => rm(project, { recursive: true })];
  t.after(async () => {
    for (const cleanup of cleanups.reverse()) await cleanup();
  });
  const bank = await startSample(resolve(process.argv[2]), join(project, "bank-data"));
  cleanups.push(bank.stop);
  Object.assign(process.env, { NEXT_TELEMETRY_DISABLED: "1", INGRESS_URL: bank.ingress });
  const tarball = await run(PACKAGE, "npm", "pack", "--silent", "--pack-destination", project);
  await writeFile(join(project, "package.json"), '{"type":"module"}');
  await mkdir(join(project, "app"));
  for (const [name, source] of Object.entries(APPLICATION)) await writeFile(join(project, "app", name), source);
  const flags = ["--no-audit", "--no-fund", "--ignore-scripts"];
  await run(project, "npm", "install", ...flags, `./${tarball.trim()}`, ...DEPENDENCIES);
  await run(project, process.execPath, NEXT, "build");

  const start = [NEXT, "start", "--hostname", "127.0.0.1", "--port", "0"];
  const next = spawn(process.execPath, start, { cwd: project, stdio: ["ignore", "pipe", "inherit"] });
  cleanups.push(() => next.kill("SIGKILL"));
  const proxy = await startProxy(bank.ingress, await readUrl(next.stdout));
  cleanups.push(proxy.stop);
  const { chromium } = createRequire(join(project, "package.json"))("playwright-core");
  const args = ["--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"];
  const browser = await chromium.launch({ executablePath: process.argv[3], args });
  cleanups.push(() => browser.close());
  const page = await browser.newPage();
  page.setDefaultTimeout(TIMEOUT_MS / 3);
  const client = new Client({ url: bank.ingress });
  const shows = (/** @type {string} */ text) => page.getByText(text, { exact: true }).waitFor();

  await t.test("server_read_after_the_build_is_current", async () => {
    await client.object("Account", "alice").call("deposit", 70);
    await page.goto(proxy.url);
    assert.equal(await page.textContent("h1"), "70");
  });

  await t.test("live_list_continues_after_a_restart_of_the_proxy", async () => {
    await shows("alice=70");
    proxy.stop();
    await client.object("Account", "bob").call("deposit", 90);
    await proxy.restart(page.waitForResponse("**/restate/live"));
    await shows("bob=90,alice=70");
  });

  await t.test("call_beside_eight_long_waits_reaches_the_live_list", async () => {
    await page.evaluate(`(async () => {
      const alice = client.object("Account", "alice");
      const sent = await alice.send("deposit", 1, { delay: "1h" });
      for (let count = 0; count < 8; count++) client.attach(sent);
      alice.call("deposit", 30);
    })()`);
    await shows("alice=100,bob=90");
  });
});
