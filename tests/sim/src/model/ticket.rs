//! Records every state of the tickets, because a query may show any moment between its start and its end.

use abide_model::id::ObjectId;
use serde::de::DeserializeOwned;

use super::{ObjectModel, PartitionModel};
use crate::app::ticket::TicketValues;

#[derive(Debug)]
pub(crate) struct TicketChange {
    pub(crate) key: String,
    /// `None` if the ticket has no stored field.
    pub(crate) values: Option<TicketValues>,
}

impl PartitionModel {
    /// Records the current state of `object`, if it is a ticket.
    pub(super) fn record_ticket(&mut self, object: &ObjectId) {
        if object.service != "Ticket" {
            return;
        }
        let stored = self.objects.get(object).filter(|ticket| !ticket.fields.is_empty());
        let values = stored.map(|ticket| TicketValues {
            stage: field(ticket, "stage"),
            owner: field(ticket, "owner"),
            rank: field(ticket, "rank"),
            note: field(ticket, "note"),
        });
        self.ticket_changes.push(TicketChange { key: object.key.clone(), values });
    }
}

fn field<T: Default + DeserializeOwned>(ticket: &ObjectModel, name: &str) -> T {
    let json = ticket.fields.get(name);
    json.map_or_else(T::default, |json| serde_json::from_slice(json).expect("the field has its declared type"))
}
