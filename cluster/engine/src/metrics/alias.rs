//! Repeats some gauges under their conventional Prometheus names.
//!
//! Aliases are added to the rendered page and never recorded. The counters of the `metrics` crate cannot hold
//! fractions, and an embedding program's recorder may already have `process_*` metrics.

use super::inventory::ALIASES;

/// Returns the aliases of the metrics in `page`, in the Prometheus text format.
pub(super) fn render(page: &str) -> String {
    let mut out = String::new();
    // A page has thousands of lines, so it is split once for all aliases.
    let lines: Vec<_> = page.lines().collect();
    for (alias, kind, original) in ALIASES {
        let samples = lines.iter().filter_map(|line| line.strip_prefix(original));
        let mut samples = samples.filter(|rest| rest.starts_with([' ', '{'])).peekable();
        if samples.peek().is_some() {
            out.push_str(&format!("# HELP {alias} Same values as {original}.\n# TYPE {alias} {}\n", kind.word()));
            out.extend(samples.flat_map(|rest| [*alias, rest, "\n"]));
            out.push('\n');
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alias_keeps_labels_and_fractions() {
        let out = render("abide_flow_seconds{part=\"code\"} 0.25\n");
        assert!(
            out.contains("# TYPE abide_flow_seconds_total counter\nabide_flow_seconds_total{part=\"code\"} 0.25\n")
        );
    }

    #[test]
    fn alias_ignores_metrics_that_share_a_prefix() {
        let out = render("abide_process_open_files_max 1024\n");
        assert!(out.contains("\nprocess_max_fds 1024\n") && !out.contains("process_open_fds"), "{out}");
    }
}
