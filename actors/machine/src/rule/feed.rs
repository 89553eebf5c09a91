//! Keeps the rows of feeds in the order of the last changes. [`abide_model::feed`] defines the terms.
//!
//! After each command, [`settle`] derives the changed subjects from the command's writes. One rule therefore covers
//! turns, flows, edits, expiry and deployments.
//!
//! A feed that is dropping has exactly one entry in `Expiries`, which drives its next chunk.

mod chunk;
mod follow;
mod rows;

use abide_model::effect::Answer;
use abide_model::feed::{FeedCommand, FeedPhase, FeedRow};
use abide_model::limits::{FEED_LOCATIONS_MAX, FEEDS_MAX, NAME_BYTES_MAX};
use abide_model::table::{FeedDefinitions, FeedSubjects, Table};
use abide_model::view::{RawView, ReadError, RowKey, View as _};
use bytes::Bytes;

use super::refusal;
use crate::history;
use crate::txn::Txn;

/// A copy of the feeds that are not absent, so that commands need no scan of [`FeedDefinitions`].
#[derive(Clone, Debug, Default)]
pub(crate) struct FeedCatalog {
    is_loaded: bool,
    /// Sorted like the table, so a restarted replica handles them in the same order.
    feeds: Vec<ActiveFeed>,
}

#[derive(Clone, Debug)]
struct ActiveFeed {
    /// The key in [`FeedDefinitions`].
    key: RowKey,
    row: FeedRow,
    /// Whether the current command has changed `row`.
    is_changed: bool,
    /// Whether the current command runs a chunk.
    is_due: bool,
}

impl ActiveFeed {
    fn new(row: FeedRow) -> Self {
        Self { key: FeedDefinitions::encode_key(&row.service), row, is_changed: false, is_due: false }
    }

    /// Returns whether the feed records the changes of this row of an object or entry.
    fn covers(&self, row_key: &[u8]) -> bool {
        // All of these keys have the service after their tag.
        row_key[1..].starts_with(&self.key[1..]) && self.row.phase().is_maintained()
    }
}

impl FeedCatalog {
    pub(crate) fn ensure_loaded(&mut self, view: &dyn RawView) -> Result<(), ReadError> {
        if !self.is_loaded {
            let rows = view.all::<FeedDefinitions>()?.into_iter().map(|(_, row)| row);
            self.feeds.extend(rows.filter(|row| row.phase() != FeedPhase::Absent).map(ActiveFeed::new));
            self.is_loaded = true;
        }
        Ok(())
    }

    pub(crate) fn has(&self, service: &str) -> bool {
        self.position(service).is_ok()
    }

    pub(crate) fn covers(&self, row_key: &[u8]) -> bool {
        self.feeds.iter().any(|feed| feed.covers(row_key))
    }

    /// Makes [`settle`] run the next chunk of a feed. Returns the number of rows that a chunk visits.
    pub(crate) fn mark_due(&mut self, service: &str) -> usize {
        if let Ok(position) = self.position(service) {
            self.feeds[position].is_due = true;
        }
        chunk::CHUNK_ROWS
    }

    fn position(&self, service: &str) -> Result<usize, usize> {
        self.feeds.binary_search_by(|feed| feed.row.service.as_str().cmp(service))
    }
}

pub(crate) fn carry_out(txn: &mut Txn<'_>, command: FeedCommand) -> Result<Answer, ReadError> {
    let FeedCommand { service, drops, mut locations, keeps_locations } = command;
    locations.truncate(if txn.has_level(history::PROJECTED_FEEDS) { FEED_LOCATIONS_MAX } else { 0 });
    let feed = match txn.feeds.position(&service) {
        Ok(position) => &mut txn.feeds.feeds[position],
        Err(_) if drops => return Ok(Answer::Done),
        Err(position) => return create(txn, position, service, locations),
    };
    let phase = feed.row.phase();
    if !drops && phase == FeedPhase::Dropping {
        return Ok(refusal::conflict(format!("the feed of `{service}` is being dropped: create it again afterwards")));
    }
    if keeps_locations {
        let earlier: Vec<_> = feed.row.locations.iter().filter(|known| !locations.contains(known)).cloned().collect();
        locations.extend(earlier);
        locations.truncate(FEED_LOCATIONS_MAX);
    }
    feed.is_changed |= feed.row.locations != locations;
    feed.row.locations = locations;
    if drops && phase.is_maintained() {
        feed.is_due = true;
        feed.row.set_phase(FeedPhase::Dropping);
    }
    Ok(Answer::Done)
}

fn create(txn: &mut Txn<'_>, position: usize, service: String, locations: Vec<String>) -> Result<Answer, ReadError> {
    if service.is_empty() || service.len() > NAME_BYTES_MAX {
        return Ok(refusal::invalid(format!("the name of a service must have 1 to {NAME_BYTES_MAX} bytes")));
    }
    if txn.feeds.feeds.len() >= FEEDS_MAX {
        return Ok(refusal::conflict(format!("a cluster has up to {FEEDS_MAX} feeds: drop an unused one first")));
    }
    // The number exceeds all positions in an earlier feed, so their readers must start a new pass.
    let number = txn.get::<FeedDefinitions>(&service)?.unwrap_or_default().last_number + 1;
    let row = FeedRow {
        service,
        phase: FeedPhase::Ready.into(),
        last_number: number,
        first_number: number,
        forgotten_number: number,
        cursor: Bytes::new(),
        created_at: txn.now().0,
        locations,
    };
    txn.feeds.feeds.insert(position, ActiveFeed { is_changed: true, ..ActiveFeed::new(row) });
    Ok(Answer::Done)
}

/// Removes a mark that is due.
pub(crate) fn expire(txn: &mut Txn<'_>, service: &str, number: u64) -> Result<(), ReadError> {
    with_feed(txn, service, |txn, feed| feed.forget_change(txn, number))
}

/// Replaces the rows of erased objects, which hold their keys, with one mark each that holds a digest.
pub(crate) fn erase(
    txn: &mut Txn<'_>,
    service: &str,
    subjects: &[<FeedSubjects as Table>::Key],
) -> Result<(), ReadError> {
    with_feed(txn, service, |txn, feed| {
        let mut marked = None;
        for subject @ (object, ..) in subjects {
            feed.forget_subject(txn, FeedSubjects::encode_key(subject))?;
            if marked.replace(object) != Some(object) && feed.row.phase().is_maintained() {
                feed.record_erasure(txn, &object.key);
            }
        }
        Ok(())
    })
}

fn with_feed(
    txn: &mut Txn<'_>,
    service: &str,
    change: impl FnOnce(&mut Txn<'_>, &mut ActiveFeed) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    let Ok(position) = txn.feeds.position(service) else { return Ok(()) };
    let mut feeds = std::mem::take(&mut txn.feeds.feeds);
    change(txn, &mut feeds[position])?;
    txn.feeds.feeds = feeds;
    Ok(())
}

/// Runs the due chunks, and updates the feeds from the command's writes.
pub(crate) fn settle(txn: &mut Txn<'_>) -> Result<(), ReadError> {
    if txn.feeds.feeds.is_empty() {
        return Ok(());
    }
    let mut feeds = std::mem::take(&mut txn.feeds.feeds);
    for feed in &mut feeds {
        if std::mem::take(&mut feed.is_due) {
            chunk::run(txn, feed)?;
        }
        follow::objects(txn, feed)?;
        follow::entries(txn, feed)?;
        if std::mem::take(&mut feed.is_changed) {
            txn.put_at::<FeedDefinitions>(feed.key.clone(), &feed.row);
        }
    }
    feeds.retain(|feed| feed.row.phase() != FeedPhase::Absent);
    txn.feeds.feeds = feeds;
    Ok(())
}

#[cfg(test)]
mod tests;
