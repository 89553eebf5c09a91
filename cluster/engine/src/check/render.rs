//! The report as text for a terminal.

use std::fmt::{self, Display, Formatter, Write as _};

use super::{CheckReport, Finding, Verdict};

impl Display for CheckReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let risks = &self.rollback.risks;
        section(f, "Findings", self.findings.iter().filter(|finding| !risks.contains(finding)))?;
        let (of_deploy, of_rollback): (Vec<_>, Vec<_>) = risks.iter().partition(|risk| self.findings.contains(risk));
        section(f, "Findings while both builds run, as in every rolling deploy", of_deploy)?;
        section(f, "Risks of a rollback", of_rollback)?;
        section(f, "Notes", &self.notes)?;
        self.write_verdicts(f)
    }
}

impl CheckReport {
    /// Returns the text for a check that has passed. It names the risks and notes only by their ids.
    #[doc(hidden)]
    #[must_use]
    pub fn summary(&self) -> impl Display + '_ {
        Summary(self)
    }

    fn write_verdicts(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let read = &self.read;
        writeln!(
            f,
            "Checked {}, {}, {}, {}, {} and {}.",
            Count(read.objects, "object"),
            Count(read.entries, "entry"),
            Count(read.messages, "message"),
            Count(read.flows, "flow"),
            Count(read.schedules, "schedule"),
            Count(read.dead_letters, "dead letter"),
        )?;
        match self.findings.len() {
            0 => writeln!(f, "Deploy:   safe")?,
            findings => writeln!(f, "Deploy:   not safe, {}", Count(findings as u64, "finding"))?,
        }
        f.write_str(match self.rollback.verdict {
            Verdict::Safe => "Rollback: safe",
            Verdict::Unknown => "Rollback: unknown",
            Verdict::Unsafe => "Rollback: not safe",
        })
    }
}

struct Summary<'a>(&'a CheckReport);

impl Display for Summary<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        for (title, findings) in [("Risks of a rollback", &self.0.rollback.risks), ("Notes", &self.0.notes)] {
            if !findings.is_empty() {
                let ids: Vec<_> = findings.iter().map(|finding| finding.id.as_str()).collect();
                writeln!(f, "{title}: {}", Escaped(&ids.join(", ")))?;
            }
        }
        self.0.write_verdicts(f)
    }
}

fn section<'a>(f: &mut Formatter<'_>, title: &str, findings: impl IntoIterator<Item = &'a Finding>) -> fmt::Result {
    let findings: Vec<_> = findings.into_iter().collect();
    if findings.is_empty() {
        return Ok(());
    }
    writeln!(f, "{title}")?;
    for of_type in findings.chunk_by(|one, other| one.service == other.service) {
        let service = &of_type[0].service;
        writeln!(f, "  {}", Escaped(if service.is_empty() { "All types" } else { service }))?;
        for finding in of_type {
            write!(f, "    {}", Escaped(&finding.id))?;
            if finding.count > 0 {
                write!(f, " ({})", Count(finding.count, finding.unit))?;
            }
            writeln!(f, "\n      {}", Escaped(&finding.message))?;
            if !finding.examples.is_empty() {
                writeln!(f, "      Examples: {}", Escaped(&finding.examples.join(", ")))?;
            }
            writeln!(f, "      Remedy: {}", Escaped(&finding.remedy))?;
        }
    }
    writeln!(f)
}

/// A number with a singular noun.
struct Count(u64, &'static str);

impl Display for Count {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match *self {
            Self(1, noun) => write!(f, "1 {noun}"),
            Self(count, "entry") => write!(f, "{count} entries"),
            Self(count, noun) => write!(f, "{count} {noun}s"),
        }
    }
}

/// Text that may contain keys and values. They must not control the terminal.
struct Escaped<'a>(&'a str);

impl Display for Escaped<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|character| {
            let reorders_text = matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
            if character.is_control() || reorders_text {
                write!(f, "{}", character.escape_unicode())
            } else {
                f.write_char(character)
            }
        })
    }
}
