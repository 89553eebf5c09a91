//! Moves the row of a subject to the end of its feed, together with its expiry and its row in [`FeedSubjects`].

use abide_model::feed::{FeedChangeRow, FeedSubjectRow, change_key, key_digest};
use abide_model::id::Millis;
use abide_model::limits::FEED_MARK_RETENTION_MS;
use abide_model::table::{Expiries, Expiry, ExpiryKey, FeedChanges, FeedSubjects};
use abide_model::view::{ReadError, RowKey};
use bytes::Bytes;

use super::ActiveFeed;
use crate::rule::expiry;
use crate::txn::Txn;

impl ActiveFeed {
    pub(super) fn record_change(&mut self, txn: &mut Txn<'_>, subject: RowKey) -> Result<(), ReadError> {
        self.record(txn, subject, 0)
    }

    pub(super) fn record_removal(&mut self, txn: &mut Txn<'_>, subject: RowKey) -> Result<(), ReadError> {
        self.record(txn, subject, mark_expiry(txn))
    }

    pub(super) fn record_erasure(&mut self, txn: &mut Txn<'_>, key: &str) {
        let subject = Bytes::copy_from_slice(&key_digest(key));
        self.append(txn, &FeedChangeRow { subject, is_erased: true, expires_at: mark_expiry(txn) });
    }

    /// Removes the row of a subject whose removal another row reports.
    pub(super) fn forget_subject(&self, txn: &mut Txn<'_>, subject: RowKey) -> Result<(), ReadError> {
        if let Some(place) = txn.get_at::<FeedSubjects>(&subject)? {
            self.vacate(txn, place);
            txn.delete_at::<FeedSubjects>(subject);
        }
        Ok(())
    }

    /// Removes a row, and ends the passes that still need it.
    pub(super) fn forget_change(&mut self, txn: &mut Txn<'_>, number: u64) -> Result<(), ReadError> {
        let Some(change) = txn.get_at::<FeedChanges>(&change_key(&self.row.service, number))? else { return Ok(()) };
        self.vacate(txn, FeedSubjectRow { number, expires_at: change.expires_at });
        if !change.is_erased {
            txn.delete_at::<FeedSubjects>(RowKey::from(&*change.subject));
        }
        self.row.forgotten_number = self.row.forgotten_number.max(number);
        self.is_changed = true;
        Ok(())
    }

    fn record(&mut self, txn: &mut Txn<'_>, subject: RowKey, expires_at: u64) -> Result<(), ReadError> {
        let change = FeedChangeRow { subject: Bytes::copy_from_slice(&subject), is_erased: false, expires_at };
        let place = self.append(txn, &change);
        match txn.get_at::<FeedSubjects>(&subject)? {
            Some(earlier) => {
                self.vacate(txn, earlier);
                txn.put_at::<FeedSubjects>(subject, &place);
            }
            None => txn.insert_at::<FeedSubjects>(subject, &place),
        }
        Ok(())
    }

    fn append(&mut self, txn: &mut Txn<'_>, change: &FeedChangeRow) -> FeedSubjectRow {
        self.row.last_number += 1;
        self.is_changed = true;
        let place = FeedSubjectRow { number: self.row.last_number, expires_at: change.expires_at };
        txn.insert_at::<FeedChanges>(change_key(&self.row.service, place.number), change);
        if let Some(key) = self.expiry(place) {
            expiry::set(txn, key);
        }
        place
    }

    fn vacate(&self, txn: &mut Txn<'_>, place: FeedSubjectRow) {
        txn.delete_at::<FeedChanges>(change_key(&self.row.service, place.number));
        if let Some(key) = self.expiry(place) {
            txn.delete::<Expiries>(&key);
        }
    }

    fn expiry(&self, FeedSubjectRow { number, expires_at }: FeedSubjectRow) -> Option<ExpiryKey> {
        let what = || Expiry::FeedMark { service: self.row.service.clone(), number };
        (expires_at != 0).then(|| ExpiryKey { due: Millis(expires_at), what: what() })
    }
}

fn mark_expiry(txn: &Txn<'_>) -> u64 {
    txn.now().plus(FEED_MARK_RETENTION_MS).0
}
