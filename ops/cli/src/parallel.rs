//! Sends one request for each item, several at a time.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::error::CliError;

pub(crate) const PARALLEL_REQUESTS: usize = 16;

/// Returns the answers in the order of `items`. Each thread has its own clone of `request`, and stops at an error.
pub(crate) fn in_parallel<T: Sync, R: Send>(
    items: &[T],
    request: impl Fn(&T) -> Result<R, CliError> + Clone + Send,
) -> Result<Vec<R>, CliError> {
    let next = &AtomicUsize::new(0);
    let work = move || -> Result<Vec<_>, CliError> {
        let positions = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        positions.take_while(|at| *at < items.len()).map(|at| Ok((at, request(&items[at])?))).collect()
    };
    std::thread::scope(|scope| {
        let workers = Vec::from_iter((0..PARALLEL_REQUESTS.min(items.len())).map(|_| scope.spawn(work.clone())));
        let mut answers = Vec::new();
        for worker in workers {
            answers.extend(worker.join().expect("a request does not panic")?);
        }
        answers.sort_by_key(|(at, _)| *at);
        Ok(answers.into_iter().map(|(_, answer)| answer).collect())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_of_interleaved_threads_keep_their_order() {
        let items = Vec::from_iter(0..3 * PARALLEL_REQUESTS);
        let round = std::sync::Barrier::new(PARALLEL_REQUESTS);
        let answers = in_parallel(&items, |item| {
            round.wait();
            Ok(*item)
        });
        assert_eq!(answers.unwrap(), items);
    }
}
