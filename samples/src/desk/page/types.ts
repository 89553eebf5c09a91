// The types of the desk's handlers. `openapi-typescript` generates the folder `api` from `/services/{name}/openapi`.

import type { Client } from "/abide/index.js";
import type { paths as Answer } from "./api/Answer.js";
import type { paths as Customer } from "./api/Customer.js";
import type { paths as Ticket } from "./api/Ticket.js";

export type DeskClient = Client<Answer & Customer & Ticket>;

type SummaryResponse = Ticket["/restate/call/Ticket/{key}/summary"]["post"]["responses"][200];
export type TicketSummary = NonNullable<SummaryResponse["content"]["application/json"]>;
