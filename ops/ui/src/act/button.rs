//! The buttons that start actions. A button renders as nothing if the user's role may not use it.

use maud::{Html, ToHtml, html};

use super::panel::hidden;
use crate::address::Address;
use crate::api::ApiError;
use crate::visit::Visit;

/// The kind of thing that an action changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    Invocation,
    Answer,
    Batch,
    Handler,
    Field,
    Schedule,
    Letter,
    Node,
    Leaders,
    Snapshot,
    Erasure,
    Hold,
    Subscription,
}

/// Each subject in declaration order, with its name in forms and the API route that decides its role.
const SUBJECTS: [(Subject, &str, (&str, &str)); 13] = [
    (Subject::Invocation, "invocation", ("patch", "/invocations/{id}/{order}")),
    (Subject::Answer, "answer", ("post", "/invocations/{id}/awakeables/{number}")),
    (Subject::Batch, "invocations", ("post", "/internal/invocations_batch_operations/{order}")),
    (Subject::Handler, "handler", ("post", "/services/{name}/handlers/{handler}/invoke")),
    (Subject::Field, "field", ("patch", "/services/{name}/state/{key}")),
    (Subject::Schedule, "schedule", ("patch", "/schedules/{name}")),
    (Subject::Letter, "letter", ("post", "/deadletters/redrive")),
    (Subject::Node, "node", ("post", "/cluster/nodes/{id}/drain")),
    (Subject::Leaders, "leaders", ("post", "/cluster/leaders/balance")),
    (Subject::Snapshot, "snapshot", ("post", "/cluster/snapshots")),
    (Subject::Erasure, "erasure", ("post", "/erasures")),
    (Subject::Hold, "hold", ("post", "/holds/pause")),
    (Subject::Subscription, "subscription", ("patch", "/subscriptions/{id}/pause")),
];

impl Subject {
    pub(super) fn parse(word: &str) -> Result<Self, ApiError> {
        SUBJECTS.iter().find(|(_, name, _)| *name == word).map(|(subject, ..)| *subject).ok_or_else(super::invalid_form)
    }

    pub(crate) fn route(self) -> (&'static str, &'static str) {
        SUBJECTS[self as usize].2
    }
}

/// An action with its parameters.
pub(crate) struct Action {
    address: Address,
    is_allowed: bool,
    is_primary: bool,
}

impl Action {
    pub(crate) fn new(visit: &Visit, subject: Subject, order: &str) -> Self {
        let address = Address::new("/ui/do").with("of", SUBJECTS[subject as usize].1).with("order", order);
        Self { address: address.with("back", &visit.here), is_allowed: visit.may(subject.route()), is_primary: false }
    }

    pub(crate) fn with(self, name: &str, value: impl ToString) -> Self {
        Self { address: self.address.with(name, value), ..self }
    }

    pub(crate) fn primary(self) -> Self {
        Self { is_primary: true, ..self }
    }

    /// Renders a button that opens the action's question or form.
    pub(crate) fn opens(&self, label: &str) -> Html {
        html! { @if self.is_allowed { a.button.primary[self.is_primary] href=(self.address) data-panel { (label) } } }
    }

    /// Renders a button that submits at once. An action that starts an invocation must use [`Self::opens`] to get an
    /// idempotency key.
    pub(crate) fn submits(&self, label: &str) -> Html {
        self.form(None, html! { button.primary[self.is_primary] { (label) } })
    }

    pub(crate) fn form(&self, id: Option<&str>, controls: impl ToHtml) -> Html {
        html! {
            @if self.is_allowed {
                form id=[id] method="post" action="/ui/do" {
                    @for (name, value) in self.address.query.iter() { (hidden(name, value)) }
                    (controls)
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_subject_has_its_row_and_a_known_route() {
        for (index, (subject, _, route)) in SUBJECTS.into_iter().enumerate() {
            assert_eq!(subject as usize, index);
            assert!(abide_api::ROUTES.iter().any(|known| (known.method, known.path) == route), "{route:?}");
        }
    }
}
