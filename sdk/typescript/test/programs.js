// Runs the programs that the tests of the packed package need.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";

export const TIMEOUT_MS = 300_000;

/**
 * Runs a program and returns its output.
 * @param {string} cwd
 * @param {string} program
 * @param {string[]} args
 * @returns {Promise<string>}
 */
export function run(cwd, program, ...args) {
  return new Promise((resolve, reject) => {
    execFile(program, args, { cwd, timeout: TIMEOUT_MS }, (error, stdout) =>
      error ? reject(new Error(`${error.message}\n${stdout}`)) : resolve(stdout),
    );
  });
}

/**
 * Starts a sample on free ports of loopback, and returns its URLs.
 * @param {string} program
 * @param {string} folder
 */
export async function startSample(program, folder) {
  const addresses = ["INGRESS", "ADMIN", "PEER"].map((listener) => [`ABIDE_${listener}__ADDR`, "127.0.0.1:0"]);
  const env = { ...process.env, ...Object.fromEntries(addresses), CHAT_PAGE: "127.0.0.1:0" };
  const child = spawn(program, ["--data", folder], { env, stdio: ["ignore", "pipe", "inherit"] });
  const exited = once(child, "exit");
  const stop = async () => {
    child.kill("SIGKILL");
    await exited;
  };
  /** @type {Record<string, string>} */
  const urls = {};
  for await (const line of createInterface(child.stdout)) {
    const [listener, url] = line.split(/ +/);
    urls[listener] = url;
    if (urls.ingress && urls.admin) return { ingress: urls.ingress, admin: urls.admin, stop };
  }
  throw new Error("the sample ended without serving");
}
