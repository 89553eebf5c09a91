// The list screen of the guide on indexes. `manual.test.js` runs it.

// ANCHOR: list
import type { Client } from "@abide/client";
import { useCount, useFind } from "@abide/client/react";
import { type ReactNode, useState } from "react";

export function OpenOrders({ client }: { client: Client }): ReactNode {
  const [after, setAfter] = useState<string | null>(null);
  const index = client.index("Order", "by_status");
  const { value: page, error } = useFind(index, { eq: ["Open"], order: "desc", limit: 20, after });
  const { value: total } = useCount(index, { eq: ["Open"] });
  if (!page) return <p>{error?.message ?? "Loading"}</p>;

  return (
    <section>
      <h1>{total?.count} open orders</h1>
      {page.hits.map(({ key, values: [, , customer] }) => (
        <p key={key}>{`Order ${key} of ${customer}`}</p>
      ))}
      {after && <button onClick={() => setAfter(null)}>Newest</button>}
      {page.next && <button onClick={() => setAfter(page.next)}>Older</button>}
    </section>
  );
}
// ANCHOR_END: list
