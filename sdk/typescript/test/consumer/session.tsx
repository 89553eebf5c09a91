// The recipe for signing in as another user. `manual.test.js` runs it.

// ANCHOR: session
import { useClient, useFind } from "@abide/client/react";
import type { ReactNode } from "react";

interface Session {
  user: string;
  accessToken(): Promise<string>;
}

export function App({ url, session }: { url: string; session: Session | null }): ReactNode {
  if (!session) return <p>Please sign in</p>;
  return <Desk key={session.user} url={url} session={session} />;
}

function Desk({ url, session }: { url: string; session: Session }): ReactNode {
  const client = useClient({ url, token: () => session.accessToken() }, session.user);
  const { value, error } = useFind(client.index("Ticket", "mine"), { eq: [session.user] });
  const tickets = value?.hits.map(({ key }) => <p key={key}>Ticket {key}</p>);
  return (
    <main>
      {tickets ?? error?.message ?? "Loading"}
      <input aria-label="Note" />
    </main>
  );
}
// ANCHOR_END: session
