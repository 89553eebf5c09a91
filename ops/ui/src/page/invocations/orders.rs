//! The orders that apply to the matches of a filter or to the selected rows.

use abide_api::InvocationOrder::{self, Cancel, Kill, Pause, Purge, Restart, Resume};
use abide_api::{Invocation, Matches};
use maud::{Html, html};

use crate::act::{Action, Subject, batch};
use crate::visit::Visit;
use crate::{filter, text, widget};

const ORDERS: [InvocationOrder; 6] = [Resume, Restart, Pause, Cancel, Kill, Purge];

/// Renders each order that has an effect, with the number of invocations that it affects.
pub(super) fn for_matches(visit: &Visit, filter: &str, matches: &Matches) -> Html {
    let button = |order| {
        let (count, filter) = scope(order, filter, matches);
        let action = batch::action(visit, order, &filter);
        let action = if order == Resume { action.primary() } else { action };
        html! { @if count > 0 { (action.submits(&format!("{} {}", batch::verb(order), text::number(count)))) } }
    };
    html! {
        @if filter.is_empty() && visit.may(Subject::Handler.route()) { a class="button primary" href="/ui/services" { "Call a handler" } }
        @if !filter.is_empty() { (button(Resume)) (widget::more(html! { @for order in &ORDERS[1..] { (button(*order)) } })) }
    }
}

/// Narrows a filter to the matches that an order applies to, and counts them.
fn scope(order: InvocationOrder, filter: &str, matches: &Matches) -> (u64, String) {
    if order.is_for_completed() {
        // `status=failed` must not widen to all completed invocations.
        let named = filter::get(filter, "status").trim_matches('"').split(',');
        let ended: Vec<_> = named
            .filter(|name| {
                abide_api::status_named(name).is_some_and(|(status, _)| batch::statuses(order).contains(&status))
            })
            .collect();
        let count = if order == Restart { matches.restartable } else { matches.purgeable };
        return (
            count,
            if ended.is_empty() { filter.to_owned() } else { filter::with(filter, "status", &ended.join(",")) },
        );
    }
    let (statuses, counts): (Vec<_>, Vec<u64>) =
        batch::statuses(order).iter().filter_map(|status| Some((*status, *matches.statuses.get(status)?))).unzip();
    (counts.iter().sum(), filter::with_statuses(filter, &statuses))
}

/// Renders a row's checkbox. The script counts the selection by the orders that each checkbox lists.
pub(super) fn checkbox(invocation: &Invocation) -> Html {
    let applies = |order: &InvocationOrder| {
        batch::statuses(*order).contains(&invocation.status)
            && match order {
                Restart => {
                    invocation.journal_size > 0
                        && !invocation.remembered
                        && invocation.transaction.is_none()
                        && invocation.repeated_as.is_none()
                }
                Pause if invocation.prepared => false,
                Purge => invocation.expires_at.is_some(),
                _ => true,
            }
    };
    let orders: Vec<_> = ORDERS.into_iter().filter(applies).map(InvocationOrder::word).collect();
    html! {
        input type="checkbox" name="pick" value=(invocation.id) form="selection" data-orders=(orders.join(" "))
            disabled[orders.is_empty()] aria-label={ "Select " (invocation.target) };
    }
}

pub(super) fn for_selection(visit: &Visit) -> Html {
    let controls = html! {
        strong { span id="picked" {} " selected" }
        @for order in ORDERS { button name="order" value=(order) { (batch::verb(order)) " " span {} } }
        button type="reset" class="quiet" aria-label="Clear the selection" { (widget::icon::CLOSE) }
    };
    Action::new(visit, Subject::Batch, "").form(Some("selection"), controls)
}

#[cfg(test)]
mod tests {
    use abide_api::Status;

    use super::*;

    #[test]
    fn scope_never_exceeds_the_filter() {
        let statuses = [(Status::Paused, 3), (Status::Completed, 9)].into();
        let matches = Matches { statuses, purgeable: 7, ..Matches::default() };
        let scope = |order| scope(order, "key=a status=paused,failed", &matches);
        assert_eq!(scope(Kill), (3, "key=a status=paused".to_owned()));
        assert_eq!(scope(Purge), (7, "key=a status=failed".to_owned()));
        assert_eq!((scope(Pause).0, scope(Restart).0), (0, 0));
    }
}
