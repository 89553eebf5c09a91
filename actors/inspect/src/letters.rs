//! Lists and reads dead letters.

mod pending;
mod search;

use std::fmt;
use std::ops::ControlFlow;
use std::str::FromStr;

use abide_api::{Content, Header, LetterDetails, LetterPlace};
use abide_model::id::{InvocationId, PartitionId};
use abide_model::protocol;
use abide_model::protocol::credentials::masked;
use abide_model::table::key::KeyWriter;
use abide_model::table::{LetterRow, Letters, Table};
use abide_model::view::{RawView, ReadError, View};

pub use self::pending::{LetterRange, PendingLetters};
pub use self::search::LetterSearch;
use crate::invocation::{name, time};
use crate::transaction::{add_inputs, transaction_of};
use crate::value::{content, failure};
use crate::{BadCursor, Budget, key_after, visit};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LetterAddress {
    /// Service of the failed invocation.
    pub service: String,
    pub partition: PartitionId,
    /// Sequence number within the service and partition.
    pub seq: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Letter {
    pub at: LetterAddress,
    /// The stored letter. Lists omit its inputs and headers.
    pub row: LetterRow,
    /// Length of the input, in bytes.
    pub input_len: usize,
}

impl Letter {
    #[must_use]
    pub fn summary(&self) -> abide_api::Letter {
        let row = &self.row;
        let target = row.target.as_ref();
        abide_api::Letter {
            place: self.at.place(),
            invocation_id: name(&row.invocation),
            target: target.map(ToString::to_string),
            target_service_name: target.map(|target| target.service.clone()),
            target_handler_name: target.map(|target| target.handler.clone()),
            target_service_key: target.and_then(|target| target.key.clone()),
            failure: row.failure.as_ref().map(failure),
            last_failure: row.last_failure.as_deref().map(failure),
            created_at: time(row.created_at),
            failed_at: time(row.failed_at),
            attempt: row.attempt,
            invoked_by_id: name(&row.invoked_by),
            input_bytes: self.input_len,
            transaction: InvocationId::from_bytes(&row.invocation).and_then(|id| transaction_of(id, target?)),
        }
    }

    /// Returns the letter with its input and headers. Credentials are masked.
    #[must_use]
    pub fn details(&self) -> LetterDetails {
        let Content { value, value_base64, value_cut } = content(&self.row.input);
        let header = |header: &protocol::Header| Header { key: header.key.clone(), value: masked(header).into_owned() };
        let mut letter = self.summary();
        if let Some(transaction) = &mut letter.transaction {
            add_inputs(transaction, content(&self.row.input), &self.row.parts);
        }
        LetterDetails {
            letter,
            input: value,
            input_base64: value_base64,
            input_cut: value_cut,
            headers: self.row.headers.iter().map(header).collect(),
        }
    }
}

impl LetterAddress {
    #[must_use]
    pub fn place(&self) -> LetterPlace {
        LetterPlace { service: self.service.clone(), partition: self.partition.to_string(), seq: self.seq }
    }
}

/// A cursor in a list of dead letters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LetterCursor {
    pub partition: PartitionId,
    /// Service and number of the last letter returned; `None` at the start.
    pub last: Option<(String, u64)>,
}

impl fmt::Display for LetterCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.last {
            Some((service, seq)) => write!(f, "{}.{seq}.{service}", self.partition),
            None => write!(f, "{}.s", self.partition),
        }
    }
}

impl FromStr for LetterCursor {
    type Err = BadCursor;

    fn from_str(text: &str) -> Result<Self, BadCursor> {
        let parse = || {
            let (partition, place) = text.split_once('.')?;
            let last = match place.split_once('.') {
                None if place == "s" => None,
                None => return None,
                Some((seq, service)) => Some((service.to_owned(), seq.parse().ok()?)),
            };
            Some(Self { partition: partition.parse().ok()?, last })
        };
        parse().ok_or_else(|| BadCursor::of(text))
    }
}

/// A page of letters, and the last one's service and number if more may follow.
pub type LetterPage = (Vec<Letter>, Option<(String, u64)>);

/// Returns up to `limit` letters that follow `after`, oldest first, optionally only for `service` and `handler`.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn letters(
    view: &dyn RawView,
    partition: PartitionId,
    service: Option<&str>,
    handler: Option<&str>,
    after: Option<&(String, u64)>,
    limit: usize,
) -> Result<LetterPage, ReadError> {
    let (mut from, to) = match service {
        Some(service) => {
            let mut prefix = KeyWriter::new(Letters::TAG);
            prefix.text(service);
            prefix.prefix_bounds()
        }
        None => Letters::whole(),
    };
    if let Some(after) = after {
        from = from.max(key_after(&Letters::encode_key(after)));
    }
    scan(view, partition, &from, &to, handler, limit)
}

/// Reads the letters with `from <= key < to`.
fn scan(
    view: &dyn RawView,
    partition: PartitionId,
    from: &[u8],
    to: &[u8],
    handler: Option<&str>,
    limit: usize,
) -> Result<LetterPage, ReadError> {
    let mut letters = Vec::new();
    let last = visit::<Letters>(view, from, to, &mut Budget::default(), |(service, seq), mut row| {
        if handler.is_some() && handler != row.target.as_ref().map(|target| target.handler.as_str()) {
            return Ok(ControlFlow::Continue(()));
        }
        let input_len = std::mem::take(&mut row.input).len();
        row.headers = Vec::new();
        row.parts = Vec::new();
        letters.push(Letter { at: LetterAddress { service, partition, seq }, row, input_len });
        Ok(if letters.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok((letters, last.map(|last| Letters::decode_key(&last)).transpose()?))
}

/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn letter(view: &dyn RawView, at: &LetterAddress) -> Result<Option<Letter>, ReadError> {
    let row = view.get::<Letters>(&(at.service.clone(), at.seq))?;
    Ok(row.map(|row| Letter { at: at.clone(), input_len: row.input.len(), row }))
}
