// The manual includes the anchors of this file. Only the compiler checks them, because they need a browser.

import { Client } from "@abide/client";

import type { paths as Kitchen } from "./Kitchen.js";

declare const session: { freshAccessToken(): Promise<string> };
declare const banner: HTMLElement;

// The test's project does not install React's types.
declare global {
  namespace JSX {
    interface IntrinsicElements {
      p: object;
    }
  }
}

// ANCHOR: options
const client = new Client<Kitchen>({
  url: ["https://a.example.com", "https://b.example.com"],
  token: () => session.freshAccessToken(),
  onConnection: (state) => (banner.hidden = state !== "reconnecting"),
});
// ANCHOR_END: options

// ANCHOR: react
import { useWatch } from "@abide/client/react";

function Dish({ table }: { table: number }) {
  const { value, error, isLoading } = useWatch(client.object("Kitchen", "soho"), "dish", table);
  return <p>{isLoading ? "Loading" : (error?.message ?? value)}</p>;
}
// ANCHOR_END: react

// ANCHOR: owner
import { useClient } from "@abide/client/react";

function OpenOrders({ userId }: { userId: string }) {
  const client = useClient<Kitchen>({ url: "/abide", token: () => session.freshAccessToken() }, userId);
  return <p>{useWatch(client.object("Kitchen", "soho"), "open").value}</p>;
}
// ANCHOR_END: owner
