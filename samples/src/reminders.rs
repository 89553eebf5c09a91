//! Reminders: messages to be delivered later, and a digest every morning.

use std::collections::BTreeMap;

use abide::prelude::*;

/// Maximum open reminders per person.
const OPEN_MAX: usize = 100;
/// Maximum fired reminders to keep.
const RUNG_MAX: usize = 100;

/// The reminders of one person.
#[object]
pub struct Reminders {
    next: u64,
    open: BTreeMap<u64, Reminder>,
    rung: Vec<Reminder>,
    digests: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reminder {
    pub text: String,
    /// Delay from the time of the request.
    pub in_seconds: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error, HandlerError)]
pub enum ReminderError {
    #[error("there are {OPEN_MAX} open reminders already")]
    #[code(409)]
    TooMany,
    /// The reminder has fired, was dropped or never existed.
    #[error("there is no open reminder {0}")]
    #[code(404)]
    Unknown(u64),
}

#[handlers]
impl Reminders {
    /// Stores a reminder and returns its number. The same commit sends this object a delayed message that fires it.
    fn remind(&mut self, cx: &mut Turn, reminder: Reminder) -> Result<u64, ReminderError> {
        if self.open.len() >= OPEN_MAX {
            return Err(ReminderError::TooMany);
        }
        self.next += 1;
        let number = self.next;
        let delay = Duration::from_secs(reminder.in_seconds);
        self.open.insert(number, reminder);
        cx.object::<Self>(cx.key()).ring(number).send_after(delay);
        Ok(number)
    }

    /// Drops an open reminder. Its delayed message then has no effect.
    fn drop_reminder(&mut self, _cx: &mut Turn, number: u64) -> Result<(), ReminderError> {
        self.open.remove(&number).map(drop).ok_or(ReminderError::Unknown(number))
    }

    /// Fires a reminder that is due.
    #[handler(private)]
    fn ring(&mut self, _cx: &mut Turn, number: u64) {
        if let Some(reminder) = self.open.remove(&number) {
            self.rung.push(reminder);
            let surplus = self.rung.len().saturating_sub(RUNG_MAX);
            self.rung.drain(..surplus);
        }
    }

    /// Summarizes the open reminders. A schedule calls this daily.
    fn digest(&mut self, _cx: &mut Turn) -> String {
        let texts: Vec<_> = self.open.values().map(|reminder| reminder.text.as_str()).collect();
        let digest = if texts.is_empty() { "nothing to do".to_owned() } else { texts.join(", ") };
        self.digests.push(digest.clone());
        let surplus = self.digests.len().saturating_sub(RUNG_MAX);
        self.digests.drain(..surplus);
        digest
    }

    /// Returns the open reminders by number.
    fn open(&self, _cx: &Read) -> BTreeMap<u64, Reminder> {
        self.open.clone()
    }

    /// Returns the fired reminders, oldest first.
    fn rung(&self, _cx: &Read) -> Vec<Reminder> {
        self.rung.clone()
    }

    /// Returns the digests, oldest first.
    fn digests(&self, _cx: &Read) -> Vec<String> {
        self.digests.clone()
    }
}
