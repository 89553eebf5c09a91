//! Rules that several commands share.

pub(crate) mod accept;
pub(crate) mod caller;
pub(crate) mod collection;
pub(crate) mod complete;
pub(crate) mod control;
pub(crate) mod edit;
pub(crate) mod expiry;
pub(crate) mod fresh;
pub(crate) mod letter;
pub(crate) mod limit;
pub(crate) mod listing;
pub(crate) mod mailbox;
pub(crate) mod notify;
pub(crate) mod permit;
pub(crate) mod promise;
pub(crate) mod receipt;
pub(crate) mod refusal;
pub(crate) mod route;
pub(crate) mod schedule;
pub(crate) mod signal;
pub(crate) mod sleeps;
pub(crate) mod start;
pub(crate) mod state;
pub(crate) mod state_size;
pub(crate) mod trace;
pub(crate) mod waiters;
