//! The reasons why an invocation is waiting.

use std::fmt::{self, Write as _};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Failure, Hold, Time, is_default, span};

/// The maximum number of links described in full. The middle of a longer chain is omitted.
const LINKS_SHOWN_MAX: usize = 4;
/// The maximum number of characters shown of a failure.
const FAILURE_MAX: usize = 200;

/// The chain of waits from an invocation to their root cause.
///
/// ```
/// use abide_api::{Cause, Why, WhyLink};
///
/// let link = |target: &str, cause| WhyLink { target: target.into(), cause, ..WhyLink::default() };
/// let pay = Cause::Result { callee: "Bank/b/pay".into(), callee_id: None };
/// let why = Why::new(vec![link("Order/o3/buy", pay), link("Bank/b/pay", Cause::Signal { name: "go".into() })]);
/// assert_eq!(why.text, "waits for Bank/b/pay, which waits for signal `go`");
/// ```
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Why {
    /// The chain as a sentence about the invocation, with times in UTC.
    pub text: String,
    /// The links, starting with the invocation itself.
    pub links: Vec<WhyLink>,
}

/// One invocation in a wait chain.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct WhyLink {
    /// The invocation id.
    pub invocation_id: String,
    /// The invocation's target: `Service/key/handler`.
    pub target: String,
    /// The reason for waiting.
    #[serde(flatten)]
    pub cause: Cause,
    /// The number of other events that the invocation also waits for.
    #[serde(default, skip_serializing_if = "is_default")]
    pub others: usize,
    /// All failures of an invocation that is paused or waits for a retry. Unlike `failures`, a resumption does not reset them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed: Option<FailureHistory>,
    /// Whether a restart has kept entries that may have handed out an old id of the awaited awakeable.
    #[serde(default, skip_serializing_if = "is_default")]
    pub id_may_be_stale: bool,
}

/// The failed attempts of an invocation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailureHistory {
    /// The number of failed attempts.
    pub total: u32,
    /// The time of the first one.
    pub since: Time,
}

/// The event that an invocation waits for.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "cause", rename_all = "kebab-case")]
pub enum Cause {
    /// The start time.
    Start {
        /// The start time.
        at: Time,
    },
    /// Its key, which another invocation holds. The holder is the next link, if known.
    Key {
        /// The target of the invocation that holds the key.
        #[serde(skip_serializing_if = "Option::is_none")]
        holder: Option<String>,
        /// The number of invocations ahead of this one, including the holder.
        ahead: u64,
    },
    /// The handler is running.
    Code {
        /// The time of the last progress.
        since: Time,
    },
    /// A step is running.
    Step {
        /// The name of the step.
        #[serde(skip_serializing_if = "Option::is_none")]
        name: Option<String>,
        /// When it began.
        since: Time,
    },
    /// The end of a sleep.
    Sleep {
        /// The wake-up time.
        until: Time,
    },
    /// The result of another invocation: the next link, when it is known.
    Result {
        /// The callee's target.
        callee: String,
        /// The callee's invocation id.
        #[serde(skip_serializing_if = "Option::is_none")]
        callee_id: Option<String>,
    },
    /// The outcome of the next part of its transaction: the next link, while that part is active.
    Part {
        /// The place of the next part in the caller's list, from 0.
        position: u32,
        /// The target of the next part.
        callee: String,
        /// The invocation id of the next part.
        callee_id: String,
        /// When this turn was prepared.
        since: Time,
    },
    /// The reservation of the value that its turn has given to a unique field.
    Reservation {
        /// The name of the field.
        field: String,
        /// When this turn was prepared.
        since: Time,
    },
    /// A promise of its workflow.
    Promise {
        /// The name of the promise.
        name: String,
    },
    /// A condition on the state of its object. The flow has freed its key.
    Condition {
        /// The file and line of its `cx.until`.
        place: String,
    },
    /// An awakeable that an external caller completes.
    Awakeable {
        /// Its number in the invocation, from 17 on.
        signal: u32,
    },
    /// A signal.
    Signal {
        /// The name of the signal.
        name: String,
    },
    /// A permit of a cluster-wide limit.
    Limit {
        /// The limit.
        limit: ClusterLimit,
        /// The time of the request. Without `queue`, it is the time of the invocation's last change.
        since: Time,
        /// The limit's queue and holders. Lists omit them, and so does a response for which the limit's partition was silent.
        #[serde(skip_serializing_if = "Option::is_none")]
        queue: Option<LimitQueue>,
    },
    /// Its next attempt.
    Retry {
        /// The time of the next attempt.
        at: Time,
        /// Attempts that failed since the last progress.
        failures: u32,
        /// How the last one failed.
        #[serde(skip_serializing_if = "Option::is_none")]
        failure: Option<Failure>,
    },
    /// An operator's order to resume or end it.
    Operator {
        /// Attempts that failed since the last progress.
        failures: u32,
        /// How the last one failed.
        #[serde(skip_serializing_if = "Option::is_none")]
        failure: Option<Failure>,
    },
    /// A node that has its version of the code.
    Version {
        /// The required version.
        version: String,
    },
    /// The end of a hold on its code.
    Hold {
        /// A hold that covers the invocation.
        hold: Box<Hold>,
    },
    /// A free slot for its attempt.
    Slot {
        /// The full limit: the setting `limits.flows`, or the `concurrency` of its service or handler.
        setting: String,
    },
    /// An invocation that waits for this one, so the two are deadlocked.
    Cycle,
    /// The cause is unknown, because the partition does not respond.
    Silence {
        /// The name of the partition.
        partition: String,
    },
    /// The cause is too far back in the journal, or only later builds know it.
    #[default]
    #[serde(other)]
    Unknown,
}

/// A limit that holds for the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterLimit {
    /// The name from user code.
    pub name: String,
    /// The tenant, which has its own permits and queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// The number of permits.
    pub permits: u32,
    /// The period of a rate limit, in ms.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub per_ms: Option<u64>,
}

impl fmt::Display for ClusterLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "limit `{}`", self.name)?;
        if let Some(tenant) = &self.tenant {
            write!(f, " for tenant `{tenant}`")?;
        }
        match self.per_ms {
            Some(ms) => write!(f, " ({} per {})", self.permits, span(Duration::from_millis(ms))),
            None => write!(f, " ({} at a time)", self.permits),
        }
    }
}

/// The queue of a limit, as seen by one waiting invocation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LimitQueue {
    /// The invocation's place, from 1. Above 2,000 it is an upper bound.
    pub place: u64,
    /// The number of waiting requests.
    pub waiting: u64,
    /// The number of permits that invocations hold. The used permits of a rate limit have no holder.
    pub held: u32,
    /// Up to 10 holders.
    pub holders: Vec<PermitHolder>,
}

/// An invocation that holds a permit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PermitHolder {
    /// The invocation id.
    pub invocation_id: String,
    /// The invocation's target, unless it has just ended or its partition does not respond.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// The time of the grant.
    pub since: Time,
}

impl Cause {
    /// Returns whether the cause is a problem rather than a normal wait.
    #[must_use]
    pub fn is_trouble(&self) -> bool {
        matches!(
            self,
            Self::Retry { .. }
                | Self::Operator { .. }
                | Self::Version { .. }
                | Self::Hold { .. }
                | Self::Cycle
                | Self::Silence { .. }
        )
    }
}

impl Why {
    #[must_use]
    pub fn new(links: Vec<WhyLink>) -> Self {
        let mut why = Self { text: String::new(), links };
        why.text = why.sentence(|time| format!("at {time}"));
        why
    }

    /// Describes the chain, or returns an empty string if it has no links. `due` formats times, as in `at 18:02` or
    /// `in 4s`.
    #[must_use]
    pub fn sentence(&self, due: impl Fn(Time) -> String) -> String {
        let mut out = String::new();
        let count = self.links.len();
        let mut joint = String::new();
        for (place, link) in self.links.iter().enumerate() {
            if count > LINKS_SHOWN_MAX && place >= LINKS_SHOWN_MAX - 1 {
                // Always describe the last link, the root cause.
                if place + 1 < count {
                    continue;
                }
                let _ = write!(out, "; at the end of a chain of {count}, {}", link.target);
                joint = " ".to_owned();
            }
            out.push_str(&joint);
            link.clause(&mut out, &due);
            joint = match (&link.cause, self.links.get(place + 1)) {
                (Cause::Key { .. }, _) => ", which holds its key and ".to_owned(),
                (_, Some(next)) if link.others > 0 => format!("; {} ", next.target),
                _ => ", which ".to_owned(),
            };
        }
        out
    }

    #[must_use]
    pub fn last(&self) -> Option<&WhyLink> {
        self.links.last()
    }
}

impl WhyLink {
    /// Describes only this link. Formats times as [`Why::sentence`] does.
    #[must_use]
    pub fn sentence(&self, due: impl Fn(Time) -> String) -> String {
        let mut out = String::new();
        self.clause(&mut out, &due);
        out
    }

    /// Appends the description of this link, without a subject.
    fn clause(&self, out: &mut String, due: &impl Fn(Time) -> String) {
        let name = |name: &Option<String>| name.as_ref().map(|name| format!(" `{name}`")).unwrap_or_default();
        let total = |recent: &u32| self.failed.map_or(*recent, |failed| failed.total);
        let _ = match &self.cause {
            Cause::Start { at } => write!(out, "starts {}", due(*at)),
            Cause::Key { holder: Some(holder), ahead } if *ahead > 1 => {
                write!(out, "has {ahead} calls ahead of it, starting with {holder}")
            }
            Cause::Key { holder: Some(holder), .. } => write!(out, "waits for {holder}"),
            Cause::Key { holder: None, .. } => write!(out, "waits for its key"),
            Cause::Code { .. } => write!(out, "is running"),
            Cause::Step { name: step, .. } => write!(out, "is running step{}", name(step)),
            Cause::Sleep { until } => write!(out, "is asleep and wakes up {}", due(*until)),
            Cause::Result { callee, .. } => write!(out, "waits for {callee}"),
            Cause::Part { position, callee, .. } => write!(out, "is prepared and waits for part {position} ({callee})"),
            Cause::Reservation { field, .. } => {
                write!(out, "is prepared and waits for the reservation of its unique field `{field}`")
            }
            Cause::Promise { name } => write!(out, "waits for promise `{name}`"),
            Cause::Condition { place } => write!(out, "has freed its key, and waits for the condition at {place}"),
            Cause::Awakeable { .. } if self.id_may_be_stale => write!(
                out,
                "waits for an awakeable that only an operator can complete if its id was handed out before the restart"
            ),
            Cause::Awakeable { .. } => write!(out, "waits for an awakeable to be completed from outside"),
            Cause::Signal { name } => write!(out, "waits for signal `{name}`"),
            Cause::Limit { limit, queue, .. } => write!(out, "waits for {limit}{}", describe_queue(queue.as_ref())),
            Cause::Retry { at, failures, failure } => {
                write!(out, "failed{}, and retries {}", describe_failures(total(failures), failure.as_ref()), due(*at))
            }
            Cause::Operator { failures: 0, failure: None } => write!(out, "is paused until an operator resumes it"),
            Cause::Operator { failures, failure } => {
                write!(out, "is paused after it failed{}", describe_failures(total(failures), failure.as_ref()))
            }
            Cause::Version { version } => write!(out, "waits for a node that has version `{version}` of its code"),
            Cause::Hold { hold } => write!(out, "waits because {} is {}", hold.subject(), hold.condition()),
            Cause::Slot { setting } => write!(out, "waits for a free slot under `{setting}`"),
            Cause::Cycle => write!(out, "is deadlocked in a cycle of waits"),
            Cause::Silence { partition } => write!(out, "is in partition {partition}, which does not answer"),
            Cause::Unknown => write!(out, "waits for an unknown event"),
        };
        if self.others > 0 {
            let _ = write!(out, " and {}", others(self.others as u64));
        }
    }
}

fn others(count: u64) -> String {
    if count == 1 { "1 other".to_owned() } else { format!("{count} others") }
}

/// Formats a queue as ` in place 2 of 7, while Mail/send holds a permit`.
fn describe_queue(queue: Option<&LimitQueue>) -> String {
    let Some(LimitQueue { place, waiting, held, holders }) = queue else { return String::new() };
    let first = holders.first().map(|first| first.target.as_ref().unwrap_or(&first.invocation_id));
    let holders = first.map(|first| match held {
        0 | 1 => format!(", while {first} holds a permit"),
        _ => format!(", while {held} permits are held, one by {first}"),
    });
    format!(" in place {place} of {waiting}{}", holders.unwrap_or_default())
}

/// Formats failures as ` 3 times, last with “…” [500]`.
fn describe_failures(failures: u32, failure: Option<&Failure>) -> String {
    let times = match failures {
        0 | 1 => String::new(),
        more => format!(" {more} times"),
    };
    let Some(failure) = failure else { return times };
    let mut message: String = failure.message.chars().take(FAILURE_MAX).collect();
    if message.len() < failure.message.len() {
        message.push('…');
    }
    let last = if failures > 1 { ", last with" } else { " with" };
    format!("{times}{last} “{message}” [{}]", failure.code)
}

#[cfg(test)]
mod tests {
    use abide_model::id::Millis;
    use serde_json::json;

    use super::*;

    fn link(target: &str, cause: Cause) -> WhyLink {
        WhyLink { invocation_id: format!("inv_{target}"), target: target.to_owned(), cause, ..WhyLink::default() }
    }

    fn calls(target: &str) -> Cause {
        Cause::Result { callee: target.to_owned(), callee_id: None }
    }

    #[test]
    fn chain_reads_as_one_sentence() {
        let noon = Time(Millis(43_200_000));
        let failure = Failure { code: 500, message: "no route".into(), ..Failure::default() };
        let holder = |ahead| Cause::Key { holder: Some("Order/o3/audit".into()), ahead };
        let sleeps = link("Order/o3/audit", Cause::Sleep { until: noon });
        let fan = WhyLink { others: 11, ..link("A", calls("B")) };
        for (links, text) in [
            (
                vec![link("Order/o3/buy", holder(1)), sleeps.clone()],
                "waits for Order/o3/audit, which holds its key and is asleep and wakes up at 1970-01-01T12:00:00Z",
            ),
            (
                vec![link("Order/o3/buy", holder(3)), sleeps],
                "has 3 calls ahead of it, starting with Order/o3/audit, which holds its key and is asleep and wakes up at 1970-01-01T12:00:00Z",
            ),
            (
                vec![link("A", Cause::Retry { at: noon, failures: 67, failure: Some(failure.clone()) })],
                "failed 67 times, last with “no route” [500], and retries at 1970-01-01T12:00:00Z",
            ),
            (
                vec![link("A", Cause::Operator { failures: 1, failure: Some(failure) })],
                "is paused after it failed with “no route” [500]",
            ),
            (vec![fan, link("B", Cause::Cycle)], "waits for B and 11 others; B is deadlocked in a cycle of waits"),
            (
                vec![
                    link("A", calls("B")),
                    link("B", calls("C")),
                    link("C", calls("D")),
                    link("D", calls("E")),
                    link("E", Cause::Promise { name: "signed".into() }),
                ],
                "waits for B, which waits for C, which waits for D; at the end of a chain of 5, E waits for promise `signed`",
            ),
            (vec![], ""),
        ] {
            assert_eq!(Why::new(links).text, text);
        }
    }

    #[test]
    fn limit_names_its_size_and_queue() {
        let holder = PermitHolder { target: Some("Mail/send".into()), ..PermitHolder::default() };
        let queue = |held| Some(LimitQueue { place: 2, waiting: 7, held, holders: vec![holder.clone()] });
        let limit = |permits| ClusterLimit { name: "smtp".into(), permits, ..ClusterLimit::default() };
        let rate = ClusterLimit { tenant: Some("acme".into()), per_ms: Some(1_000), ..limit(5) };
        for (limit, queue, text) in [
            (rate, None, "for tenant `acme` (5 per 1s)"),
            (limit(1), queue(1), "(1 at a time) in place 2 of 7, while Mail/send holds a permit"),
            (limit(9), queue(9), "(9 at a time) in place 2 of 7, while 9 permits are held, one by Mail/send"),
        ] {
            let why = Why::new(vec![link("A/h", Cause::Limit { limit, since: Time::default(), queue })]);
            assert_eq!(why.text, format!("waits for limit `smtp` {text}"));
            assert_eq!(serde_json::from_value::<Why>(json!(why)).unwrap(), why);
        }
    }

    #[test]
    fn cause_serializes_as_a_tag_with_fields() {
        let sleeps = link("A/h", Cause::Sleep { until: Time(Millis(1_000)) });
        let document = serde_json::to_value(&sleeps).unwrap();
        let until = "1970-01-01T00:00:01Z";
        assert_eq!(document, json!({ "invocation_id": "inv_A/h", "target": "A/h", "cause": "sleep", "until": until }));
        assert_eq!(serde_json::from_value::<WhyLink>(document).unwrap(), sleeps);
        let waits = link("A/h", calls("B/h"));
        assert_eq!(serde_json::from_value::<WhyLink>(serde_json::to_value(&waits).unwrap()).unwrap(), waits);
        let later = json!({ "invocation_id": "i", "target": "t", "cause": "moon", "phase": 3 });
        assert_eq!(serde_json::from_value::<WhyLink>(later).unwrap().cause, Cause::Unknown);
    }
}
