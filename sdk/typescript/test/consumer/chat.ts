// A program on the `chat` sample. `package.js` compares its output.

import { Client, InvocationError } from "@abide/client";

import type { paths as Room } from "./Room.js";

const client = new Client<Room>({ url: "http://localhost:8080" });
const lobby = client.object("Room", "lobby");
await lobby.call("join", "ada");
await lobby.call("join", "bob");

const ada = lobby.join("online", { is_typing: false }, { argument: "ada" });
const { value: first } = await ada.next();
if (first) console.log(first[0].info.trim(), first[0].id === ada.id);

// No loop reads this room yet.
const bob = lobby.join("online", { is_typing: false }, { argument: "bob" });
for await (const members of ada) {
  const other = members.find(({ id }) => id !== ada.id);
  if (!other) continue;
  bob.set({ is_typing: true });
  if (other.value?.is_typing !== true) continue;
  console.log(`${other.info} is typing`);
  break;
}

await lobby.call("leave", "bob");
try {
  for await (const _ of bob);
} catch (error) {
  if (!(error instanceof InvocationError)) throw error;
  console.log(error.status);
}

export function mistakes(): void {
  // @ts-expect-error: missing argument
  lobby.join("online", { is_typing: false });
  // @ts-expect-error: wrong type of the value
  lobby.join("online", { is_typing: 1 }, { argument: "ada" });
  // @ts-expect-error: the handler has no presence
  lobby.join("members", { is_typing: false });
}
