// Polls the index of the devices and the rollout. The sample `agent` shows live queries with the TypeScript client.

const REFRESH_MS = 1000;
const ROWS_MAX = 100;
const WAVE_SIZE = 2;

/** @typedef {{key: string, values: [boolean, string, string, string]}} Hit */

/** @type {Hit[]} */
let devices = [];

/** @param {string} id */
function element(id) {
  const found = document.getElementById(id);
  if (!found) throw new Error(`the page has no #${id}`);
  return found;
}

/** @param {string} id */
function field(id) {
  return /** @type {HTMLInputElement} */ (element(id)).value;
}

/** @param {Response} response */
async function decode(response) {
  const text = await response.text();
  const body = text ? JSON.parse(text) : null;
  if (!response.ok) throw new Error(body?.message ?? response.statusText);
  return body;
}

/**
 * @param {string} type
 * @param {string} key
 * @param {string} handler
 * @param {unknown} [input]
 */
async function call(type, key, handler, input) {
  const json = { headers: { "content-type": "application/json" }, body: JSON.stringify(input) };
  const options = { method: "POST", ...(input === undefined ? {} : json) };
  return decode(await fetch(`/${type}/${encodeURIComponent(key)}/${handler}`, options));
}

/**
 * Shows the result or the error of `action` in the element `id`.
 * @param {string} id
 * @param {Promise<unknown>} action
 */
async function report(id, action, success = "") {
  try {
    await action;
    element(id).textContent = success;
  } catch (error) {
    element(id).textContent = error instanceof Error ? error.message : String(error);
  }
}

/** @param {Hit} hit */
function row({ key, values: [isOnline, site, firmware, display] }) {
  const line = document.createElement("tr");
  line.classList.toggle("offline", !isOnline);
  for (const text of [key, site, isOnline ? "online" : "offline", firmware || "factory", display]) {
    line.insertCell().textContent = text;
  }
  return line;
}

async function showDevices() {
  // The index begins with `is_connected`, so offline devices come first.
  const page = await decode(await fetch(`/restate/index/Device/by_status?limit=${ROWS_MAX}`));
  devices = page.hits;
  devices.sort((a, b) => a.key.localeCompare(b.key, "en", { numeric: true }));
  const offline = devices.filter(({ values: [isOnline] }) => !isOnline).map((hit) => hit.key);
  const note = page.next ? ` The page shows only ${ROWS_MAX} devices.` : "";
  element("offline").textContent = `Offline: ${offline.join(", ") || "none"}.${note}`;
  element("devices").replaceChildren(...devices.map(row));
}

async function showRollout() {
  if (!field("version")) return;
  const { phase, waiting, unconfirmed } = await call("Rollout", field("version"), "progress");
  const counts = `${waiting} devices in later waves. Unconfirmed: ${unconfirmed.join(", ") || "none"}.`;
  const isActive = phase === "running" || phase === "paused";
  element("progress").textContent = `The rollout is ${phase}. ${isActive ? counts : ""}`;
  element("start").toggleAttribute("disabled", phase !== "new");
  element("pause").toggleAttribute("disabled", phase !== "running");
  element("resume").toggleAttribute("disabled", phase !== "paused");
}

async function refresh() {
  await report("connection", Promise.all([showDevices(), showRollout()]));
  setTimeout(refresh, REFRESH_MS);
}

element("command").addEventListener("submit", (event) => {
  event.preventDefault();
  const sent = call("Device", field("device"), "command", { show: field("text") });
  report("command-result", sent, "Stored. The display changes when the device acknowledges the command.");
});

element("rollout").addEventListener("submit", (event) => {
  event.preventDefault();
  const plan = { devices: devices.map((hit) => hit.key), wave_size: WAVE_SIZE };
  report("rollout-result", call("Rollout", field("version"), "start", plan));
});

for (const handler of ["pause", "resume"]) {
  element(handler).addEventListener("click", () => report("rollout-result", call("Rollout", field("version"), handler)));
}

refresh();
