// The manual's examples of presence. `manual.test.js` runs the component, and the compiler checks the rest.

import type { Client } from "@abide/client";
import type { ReactNode } from "react";

type Json<T> = { content: { "application/json": T } };
type Read<Result> = {
  get: { parameters: { query?: never } };
  post: { requestBody?: never; responses: { 200: Json<Result> } };
};

/** A shortened output of openapi-typescript. */
interface Board {
  "/restate/call/Board/{key}/title": Read<string>;
  "/restate/call/Board/{key}/viewers": Read<string>;
  "/restate/live/set#Board/viewers": { post: { requestBody: Json<{ value: { x: number; y: number } }> } };
}

declare function drawCursor(name: string, x: number, y: number): void;
declare function clearCursors(): void;

export async function shareCursors(client: Client<Board>): Promise<void> {
  // ANCHOR: join
  const room = client.object("Board", "7").join("viewers", { x: 0, y: 0 });
  onpointermove = (event) => room.set({ x: event.x, y: event.y });

  for await (const members of room) {
    clearCursors();
    for (const { id, info, value } of members) {
      if (id === room.id || typeof value?.x !== "number" || typeof value.y !== "number") continue;
      drawCursor(info, value.x, value.y);
    }
  }
  // ANCHOR_END: join
}

// ANCHOR: react
import { usePresence } from "@abide/client/react";

export function Viewers({ client, x, y }: { client: Client<Board>; x: number; y: number }): ReactNode {
  const { value: members, id, error } = usePresence(client.object("Board", "7"), "viewers", { x, y });
  if (!members) return <p>{error?.message ?? "Joining"}</p>;

  return <p>{members.map((member) => (member.id === id ? "you" : member.info)).join(", ")}</p>;
}
// ANCHOR_END: react

export function mistakes(client: Client<Board>): void {
  const board = client.object("Board", "7");
  board.watch("viewers");
  // @ts-expect-error: the handler has no presence
  board.join("title", { x: 0, y: 0 });
  // @ts-expect-error: wrong type of the value
  board.join("viewers", { x: 0, y: 0 }).set({ x: "left", y: 0 });
  // @ts-expect-error: the handler takes no argument
  board.join("viewers", { x: 0, y: 0 }, { argument: 1 });
  // @ts-expect-error: another client may send null
  usePresence(board, "viewers", { x: 0, y: 0 }).value?.map(({ value }) => value.x);
}
