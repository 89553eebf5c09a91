//! Numbers the starts of a node and stores the latest number in its data directory.
//!
//! Peers treat a process as dead once they see a greater number for its node. Numbers must therefore grow, even if the
//! clock was ahead at an earlier start. Older builds use the clock as the number. Numbers are never below the clock, so a
//! node can switch between builds.

use std::{io, path::Path};

use crate::files;

/// The lowest byte of a number counts the starts, whatever the clock does: names that no two processes may share are made of it.
pub const STARTS_TOLD_APART: u64 = 256;

const FILE: &str = "START";

/// The number of the start behind `last`, at `clock_ms` since the Unix epoch; `last` is 0 for the first one.
#[must_use]
pub fn next_start(last: u64, clock_ms: u64) -> u64 {
    let next = last.saturating_add(1);
    next.saturating_add(clock_ms.saturating_sub(next).next_multiple_of(STARTS_TOLD_APART))
}

/// Counts a start, durably.
pub(crate) fn begin(dir: &Path, clock_ms: u64) -> io::Result<u64> {
    let file = dir.join(FILE);
    let text = files::read_optional(&file)?.unwrap_or_default();
    // Without a number that can be read the clock tells starts apart, which it does unless it was ahead.
    let last = str::from_utf8(&text).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0);
    let start = next_start(last, clock_ms);
    files::write_atomic(&file, format!("{start}\n").as_bytes())?;
    Ok(start)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_grow_although_the_clock_goes_back() {
        let dir = tempfile::tempdir().unwrap();
        let noon = 1_795_793_963_970;
        let clocks = [noon, noon + 7_200_000, noon + 1_000, noon + 1_000, 0, noon + 9_000_000];
        let starts = clocks.map(|clock| begin(dir.path(), clock).unwrap());
        assert!(starts.is_sorted_by(|one, next| one < next), "{starts:?}");
        for (start, clock) in starts.into_iter().zip(clocks) {
            assert!(start >= clock, "an older build takes the clock");
        }
        assert!(starts[5] - clocks[5] < STARTS_TOLD_APART, "the clock has caught up");
        let counts: Vec<_> = starts.iter().map(|start| start % STARTS_TOLD_APART).collect();
        assert_eq!(counts, [1, 2, 3, 4, 5, 6]);
    }

    #[test]
    fn a_number_can_be_taken_before_there_is_a_directory() {
        let dir = tempfile::tempdir().unwrap();
        let start = next_start(0, 1_795_793_963_970);
        assert_eq!(begin(dir.path(), start).unwrap(), start);
        std::fs::write(dir.path().join(FILE), "?").unwrap();
        assert_eq!(begin(dir.path(), start + 500).unwrap(), start + 512);
    }
}
