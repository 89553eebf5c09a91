//! The recent requests of a handler that the node itself has rejected, and so never became invocations. A route of the
//! program has no invocations, so all its failures count here.

use std::sync::{Mutex, OnceLock};

use abide_model::id::Millis;
use metrics::{Counter, counter};
use prost::Message;

use super::slots::FINE_MS;
use super::{FAILURE_BYTES_MAX, Habits, HandlerName, Streak, UNKNOWN, lock};
use crate::clock;

/// The open slot, and the full minute before it.
const SLOTS: usize = 7;

/// A rejection that the requests of a working client can begin to meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectedStatus {
    Invalid,
    Unauthenticated,
    Forbidden,
    NotFound,
    Throttled,
    /// The client gave up before the response. Only routes count it.
    Abandoned,
    /// Stands for all codes from 500 on, except 503. Only routes count it.
    Failed,
    Unavailable,
}

impl RejectedStatus {
    pub(crate) const ALL: [Self; 8] = [
        Self::Invalid,
        Self::Unauthenticated,
        Self::Forbidden,
        Self::NotFound,
        Self::Throttled,
        Self::Abandoned,
        Self::Failed,
        Self::Unavailable,
    ];

    #[must_use]
    pub fn of(status: u16) -> Option<Self> {
        if matches!(status, 413 | 415) {
            return Some(Self::Invalid);
        }
        Self::ALL.into_iter().find(|it| it.code() == status && !matches!(it, Self::Abandoned | Self::Failed))
    }

    /// Returns the class of a route's response, unless it has succeeded.
    pub(crate) fn of_route(status: u16) -> Option<Self> {
        Self::of(status).or(match status {
            400..=498 => Some(Self::Invalid),
            499 => Some(Self::Abandoned),
            500.. => Some(Self::Failed),
            _ => None,
        })
    }

    /// Returns whether a client causes it by asking for the wrong thing.
    #[must_use]
    pub fn is_mistake(self) -> bool {
        matches!(self, Self::Invalid | Self::Forbidden | Self::NotFound)
    }

    #[must_use]
    pub fn code(self) -> u16 {
        match self {
            Self::Invalid => 400,
            Self::Unauthenticated => 401,
            Self::Forbidden => 403,
            Self::NotFound => 404,
            Self::Throttled => 429,
            Self::Abandoned => 499,
            Self::Failed => 500,
            Self::Unavailable => 503,
        }
    }

    fn counter(self, service: &str, handler: &str) -> Counter {
        counter!("abide_handler_rejected_requests_total",
            "service" => service.to_owned(), "handler" => handler.to_owned(), "status" => self.code().to_string())
    }
}

/// Exports the metric of rejections before the first one.
pub(super) fn register_metric() {
    RejectedStatus::Unavailable.counter(UNKNOWN, UNKNOWN).increment(0);
}

/// The last minute of one handler's requests, as sent between nodes.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RequestReport {
    #[prost(string, tag = "1")]
    pub(crate) service: String,
    #[prost(string, tag = "2")]
    pub(crate) handler: String,
    #[prost(uint64, tag = "3")]
    pub(crate) answered: u64,
    #[prost(message, repeated, tag = "4")]
    pub(crate) rejections: Vec<RejectionReport>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RejectionReport {
    #[prost(uint32, tag = "1")]
    pub(crate) status: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) count: u64,
    /// The start of a recent rejection's message. It is empty after an erasure.
    #[prost(string, tag = "3")]
    pub(crate) reason: String,
}

pub(crate) struct RecentRequests {
    name: HandlerName,
    window: Mutex<RequestWindow>,
    /// In the order of [`RejectedStatus::ALL`], as are the other arrays.
    counters: [OnceLock<Counter>; RejectedStatus::ALL.len()],
}

#[derive(Default)]
struct RequestWindow {
    slots: [RequestSlot; SLOTS],
    reasons: [String; RejectedStatus::ALL.len()],
    /// Its times are steady.
    admissions: Streak,
    last_status: u16,
}

#[derive(Clone, Copy, Default)]
struct RequestSlot {
    number: u64,
    answered: u64,
    rejected: [u64; RejectedStatus::ALL.len()],
}

impl RequestWindow {
    fn open_slot(&mut self, now: Millis) -> &mut RequestSlot {
        let number = now.0 / FINE_MS;
        let slot = &mut self.slots[usize::try_from(number % SLOTS as u64).unwrap_or_default()];
        if slot.number != number {
            *slot = RequestSlot { number, ..RequestSlot::default() };
        }
        slot
    }
}

impl RecentRequests {
    pub(super) fn new(name: HandlerName) -> Self {
        Self { name, window: Mutex::default(), counters: Default::default() }
    }

    fn is_route(&self) -> bool {
        self.name.service.is_empty()
    }

    /// Counts every request, including the rejected ones.
    pub(crate) fn answered(&self, status: u16) {
        let now = clock::steady();
        let may_be_rejected = if self.is_route() { status >= 400 } else { RejectedStatus::of(status).is_some() };
        let mut window = lock(&self.window);
        window.open_slot(now).answered += 1;
        if !may_be_rejected {
            window.admissions.pass(now);
        }
    }

    /// Calls `reason` once per slot, so that an overloaded node formats few messages.
    pub(crate) fn rejected(&self, status: RejectedStatus, reason: impl FnOnce() -> String) {
        let place = status as usize;
        // The class 4xx of the ingress has the clients' mistakes, and a handler has few series to spare.
        if !self.is_route() && !status.is_mistake() {
            self.counters[place].get_or_init(|| status.counter(&self.name.service, &self.name.handler)).increment(1);
        }

        let now = clock::steady();
        let mut window = lock(&self.window);
        window.admissions.miss(now, status == RejectedStatus::Failed);
        window.last_status = status.code();
        let count = &mut window.open_slot(now).rejected[place];
        *count += 1;
        if *count == 1 {
            let mut reason = reason();
            reason.truncate(reason.floor_char_boundary(FAILURE_BYTES_MAX));
            window.reasons[place] = reason;
        }
    }

    pub(super) fn habits(&self) -> Habits {
        let window = lock(&self.window);
        Habits { admissions: window.admissions, rejected_status: window.last_status.into(), ..Habits::default() }
    }

    pub(super) fn set_habits(&self, habits: &Habits) {
        let mut window = lock(&self.window);
        window.admissions = habits.admissions;
        window.last_status = u16::try_from(habits.rejected_status).unwrap_or_default();
    }

    pub(super) fn forget_reasons(&self) {
        lock(&self.window).reasons = Default::default();
    }

    /// Returns `None` if the last minute had no request.
    pub(super) fn report(&self) -> Option<RequestReport> {
        let open = clock::steady().0 / FINE_MS;
        let window = lock(&self.window);
        let slots = || window.slots.iter().filter(|slot| slot.number + SLOTS as u64 > open);
        let answered = slots().map(|slot| slot.answered).sum();
        let rejections = RejectedStatus::ALL.into_iter().map(|status| RejectionReport {
            status: status.code().into(),
            count: slots().map(|slot| slot.rejected[status as usize]).sum(),
            reason: window.reasons[status as usize].clone(),
        });
        (answered > 0).then(|| RequestReport {
            service: self.name.service.clone(),
            handler: self.name.handler.clone(),
            answered,
            rejections: rejections.filter(|rejection| rejection.count > 0).collect(),
        })
    }
}
