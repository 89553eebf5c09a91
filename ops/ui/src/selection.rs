//! Invocations that matched a filter when the user was asked to confirm an order. The order applies to these only.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, PoisonError};

use abide_api::InvocationOrder;

/// Most invocations of one confirmation.
pub(crate) const SELECTED_MAX: usize = 250_000;
/// Most unanswered confirmations, and most ids in all of them. The oldest confirmations expire first.
const OPEN_MAX: usize = 64;
const OPEN_IDS_MAX: usize = 2 * SELECTED_MAX;

/// An order and its invocations.
pub(crate) struct PendingOrder {
    pub(crate) order: InvocationOrder,
    pub(crate) filter: String,
    pub(crate) ids: Vec<String>,
}

/// The selections that wait for confirmation. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct PendingOrders(Arc<Mutex<VecDeque<(String, PendingOrder)>>>);

impl PendingOrders {
    /// Stores a selection and returns its token. Tokens are random, so a form of another process matches nothing.
    pub(crate) fn insert(&self, selection: PendingOrder) -> String {
        let token = RandomState::new().hash_one(&selection.filter).to_string();
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        open.push_back((token.clone(), selection));
        while open.len() > OPEN_MAX || open.iter().map(|(_, open)| open.ids.len()).sum::<usize>() > OPEN_IDS_MAX {
            open.pop_front();
        }
        token
    }

    /// Removes a selection, so a form that is sent twice acts once.
    pub(crate) fn take(&self, token: &str) -> Option<PendingOrder> {
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let position = open.iter().position(|(known, _)| known == token)?;
        open.remove(position).map(|(_, selection)| selection)
    }
}
