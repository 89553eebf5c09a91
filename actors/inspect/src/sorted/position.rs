//! Positions in a sorted list, and the cursors that name them.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use abide_api::{Sort, Status};
use abide_model::id::InvocationId;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

use super::Summary;
use crate::BadCursor;

/// Bytes of a target that decide its order. The limit keeps cursors short enough for a URL.
const TARGET_BYTES_MAX: usize = 512;

/// The sort key of an invocation. Every list is in ascending order of it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Position<'a> {
    text: Option<Cow<'a, str>>,
    numbers: (u64, u64),
    pub(super) id: [u8; InvocationId::LEN],
    /// Whether this is the gap right after the invocation.
    pub(super) past: bool,
}

impl<'a> Position<'a> {
    pub(super) fn of(it: &'a Summary, sort: Sort) -> Self {
        let first = match sort {
            Sort::Newest | Sort::Target => 0,
            Sort::Oldest => it.created_at,
            Sort::Changed => !it.changed_at,
            Sort::Due => it.due,
            Sort::Attempts => !u64::from(it.attempts),
            Sort::Slowest if it.status == Status::Completed => !(it.changed_at.saturating_sub(it.created_at) + 1),
            Sort::Slowest => u64::MAX,
            Sort::Queue => it.rank,
        };
        let target = || it.target()[..it.target().floor_char_boundary(TARGET_BYTES_MAX)].into();
        Self { text: (sort == Sort::Target).then(target), numbers: (first, !it.created_at), id: it.id, past: false }
    }

    pub(super) fn into_owned(self) -> Position<'static> {
        let Self { text, numbers, id, past } = self;
        Position { text: text.map(|text| text.into_owned().into()), numbers, id, past }
    }
}

/// A page boundary in a sorted list. It stays valid while invocations come and go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SortCursor {
    pub sort: Sort,
    /// Whether the page ends at the boundary instead of starting there.
    pub(super) backward: bool,
    pub(super) boundary: Position<'static>,
}

impl fmt::Display for SortCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Position { text, numbers, id, past } = &self.boundary;
        let flags = [u8::from(self.backward), u8::from(*past)];
        let text = text.as_deref().unwrap_or_default().as_bytes();
        let bytes = [&flags[..], &numbers.0.to_be_bytes(), &numbers.1.to_be_bytes(), id, text].concat();
        write!(f, "{}.{}", self.sort, URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl FromStr for SortCursor {
    type Err = BadCursor;

    fn from_str(cursor: &str) -> Result<Self, BadCursor> {
        let parse = || {
            let (sort, bytes) = cursor.split_once('.')?;
            let sort: Sort = sort.parse().ok()?;
            let bytes = URL_SAFE_NO_PAD.decode(bytes).ok()?;
            let (&[backward, past], rest) = bytes.split_first_chunk::<2>()?;
            let (&first, rest) = rest.split_first_chunk()?;
            let (&second, rest) = rest.split_first_chunk()?;
            let (&id, text) = rest.split_first_chunk()?;
            let text = (sort == Sort::Target).then_some(String::from_utf8(text.to_vec()).ok()?.into());
            let numbers = (u64::from_be_bytes(first), u64::from_be_bytes(second));
            Some(Self { sort, backward: backward != 0, boundary: Position { text, numbers, id, past: past != 0 } })
        };
        parse().ok_or_else(|| BadCursor::of(cursor))
    }
}
