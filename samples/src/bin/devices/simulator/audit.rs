//! Compares the commands that were sent with those that the devices applied.

use std::fmt;

use crate::device::Command;

#[derive(Debug, Default)]
pub(crate) struct Audit {
    pub(crate) commands: usize,
    pub(crate) connections: u64,
    pub(crate) repeats: u64,
    /// One line for each wrong delivery.
    pub(crate) faults: Vec<String>,
}

impl Audit {
    /// Adds one device. The commands in `sent` must differ from each other.
    pub(crate) fn compare(&mut self, id: &str, sent: &[Command], applied: &[Command]) {
        self.commands += sent.len();
        let mut report = |command: &Command, fault: &str| self.faults.push(format!("{id}: {command:?} {fault}"));
        let mut is_applied = vec![false; sent.len()];
        let mut newest = 0;
        for command in applied {
            let Some(place) = sent.iter().position(|it| it == command) else {
                report(command, "was never sent");
                continue;
            };
            if is_applied[place] {
                report(command, "was applied twice");
            } else if place < newest {
                report(command, "was applied out of order");
            }
            is_applied[place] = true;
            newest = newest.max(place);
        }
        for (command, is_applied) in sent.iter().zip(is_applied) {
            if !is_applied {
                report(command, "was never applied");
            }
        }
    }

    pub(crate) fn is_clean(&self) -> bool {
        self.faults.is_empty()
    }
}

impl fmt::Display for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { commands, connections, repeats, faults } = self;
        for fault in faults {
            writeln!(f, "{fault}")?;
        }
        writeln!(f, "{commands} commands over {connections} connections; {repeats} arrived again and were skipped")?;
        write!(f, "{} applied twice, out of order or never", faults.len())
    }
}
