//! Counts a partition's dead letters by handler, with a fixed amount of work per refresh.
//!
//! The tables count letters only by service. The letters of a service are read again after its bounds have changed.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use abide_model::table::{LetterBoundsRow, Letters, Table as _};
use abide_model::view::RawView;

use crate::activity::{HandlerName, UnfinishedByHandler};

/// A refresh ends after this many bytes of letters. Each counts as at least [`LETTER_BYTES_MIN`].
const BYTES_PER_REFRESH_MAX: usize = 1 << 20;
const LETTER_BYTES_MIN: usize = 1 << 10;

#[derive(Default)]
pub(super) struct LetterCounts(BTreeMap<String, ServiceLetters>);

#[derive(Default)]
struct ServiceLetters {
    /// The bounds when the latest scan began.
    bounds: LetterBoundsRow,
    /// The number of the letter at which that scan continues.
    next: Option<u64>,
    partial: BTreeMap<String, u64>,
    /// The result of the last complete scan, by handler.
    totals: BTreeMap<String, u64>,
}

impl LetterCounts {
    pub(super) fn refresh(&mut self, view: &dyn RawView, services: &[(String, LetterBoundsRow)]) {
        let mut known = std::mem::take(&mut self.0);
        let mut budget = BYTES_PER_REFRESH_MAX;
        for (service, bounds) in services.iter().filter(|(_, bounds)| bounds.count > 0) {
            let mut letters = known.remove(service).unwrap_or_default();
            if letters.next.is_none() && letters.bounds != *bounds {
                letters.bounds = *bounds;
                letters.next = Some(if bounds.kept > 0 { 0 } else { bounds.oldest });
            }
            // A service whose letters keep changing must leave room for the first letter of the others.
            if budget > 0 || (letters.totals.is_empty() && letters.partial.is_empty()) {
                letters.continue_scan(view, service, &mut budget);
            }
            self.0.insert(service.clone(), letters);
        }
    }

    /// New letters show before their scan is complete.
    pub(super) fn add_to(&self, handlers: &mut UnfinishedByHandler) {
        for (service, letters) in &self.0 {
            let mut counts = letters.totals.clone();
            for (handler, partial) in &letters.partial {
                let count = counts.entry(handler.clone()).or_default();
                *count = (*count).max(*partial);
            }
            for (handler, count) in counts {
                handlers.entry(HandlerName::new(service, &handler)).or_default().letters += count;
            }
        }
    }
}

impl ServiceLetters {
    fn continue_scan(&mut self, view: &dyn RawView, service: &str, budget: &mut usize) {
        let Some(first) = self.next.take() else { return };
        let [from, to] = [first, self.bounds.next].map(|number| Letters::encode_key(&(service.to_owned(), number)));
        // A store that fails to read stops the driver at the next command.
        let _ = view.scan_raw(&from, &to, &mut |key, value| {
            if let Ok(letter) = Letters::decode_value(value) {
                *self.partial.entry(letter.target.unwrap_or_default().handler).or_default() += 1;
            }
            *budget = budget.saturating_sub(value.len().max(LETTER_BYTES_MIN));
            if *budget > 0 {
                return ControlFlow::Continue(());
            }
            self.next = Letters::decode_key(key).ok().map(|(_, number)| number + 1);
            ControlFlow::Break(())
        });
        if self.next.is_none() {
            self.totals = std::mem::take(&mut self.partial);
        }
    }
}

#[cfg(test)]
mod tests {
    use abide_model::command::Target;
    use abide_model::table::LetterRow;
    use abide_model::testing::CountingView;

    use super::*;

    #[test]
    fn letters_are_counted_in_slices_and_read_again_only_after_a_change() {
        let mut view = CountingView::default();
        for number in 0..1_500 {
            let handler = if number % 3 == 0 { "a" } else { "b" };
            let target = Some(Target { handler: handler.into(), ..Target::default() });
            view.rows.put::<Letters>(&("S".to_owned(), number), &LetterRow { target, ..LetterRow::default() });
        }
        let mut counts = LetterCounts::default();
        let mut refresh = |oldest: u64| {
            let bounds = LetterBoundsRow { next: 1_500, count: 1_500 - oldest, oldest, ..LetterBoundsRow::default() };
            counts.refresh(&view, &[("S".to_owned(), bounds)]);
            let mut handlers = UnfinishedByHandler::new();
            counts.add_to(&mut handlers);
            (view.take_visited(), handlers.values().map(|counts| counts.letters).collect::<Vec<_>>())
        };
        assert_eq!(refresh(0), (1_024, vec![342, 682]));
        assert_eq!(refresh(0), (476, vec![500, 1_000]));
        assert_eq!(refresh(0), (0, vec![500, 1_000]));
        assert_eq!(refresh(1_499), (1, vec![1]));
        assert_eq!(refresh(1_500), (0, vec![]));
    }
}
