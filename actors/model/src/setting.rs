//! Cluster settings. They apply to all nodes, can change at run time, and are stored in [`crate::table::Settings`].

/// A setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setting {
    /// Its name.
    pub name: &'static str,
    /// The value of an unset setting. If empty, each node uses its own configuration.
    pub default: &'static str,
    /// The accepted values.
    pub kind: Kind,
    /// A one-line description.
    pub what: &'static str,
}

/// The values that a setting accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A whole number within bounds, both included.
    Number {
        /// The lowest.
        min: u64,
        /// The highest.
        max: u64,
    },
    /// One of these words.
    Word(&'static [&'static str]),
}

/// How many replicas a partition has when there are enough nodes. The largest odd number of them decides; with an even
/// number the last one follows without a vote.
pub const REPLICATION_FACTOR: Setting = Setting {
    name: "replication_factor",
    default: "3",
    kind: Kind::Number { min: 1, max: 7 },
    what: "replicas of a partition when there are enough nodes; of an even number one has no vote",
};

/// How often the state of a partition is saved outside of the node, in ms; 0 is never by time.
pub const SNAPSHOT_INTERVAL: Setting = Setting {
    name: "snapshot_interval",
    default: "600000",
    kind: Kind::Number { min: 0, max: MONTH_MS },
    what: "ms between two snapshots of a partition; 0 takes none by time",
};

/// How many snapshots of a partition are kept.
pub const SNAPSHOT_KEEP: Setting = Setting {
    name: "snapshot_keep",
    default: "3",
    kind: Kind::Number { min: 1, max: 1_000 },
    what: "snapshots of a partition that are kept",
};

/// How long a node is silent before its replicas are replaced by others, in ms.
pub const REPLACE_AFTER: Setting = Setting {
    name: "replace_after",
    default: "600000",
    kind: Kind::Number { min: 10_000, max: MONTH_MS },
    what: "ms that a node is silent before its replicas are made anew on others",
};

/// How much the nodes log.
pub const LOG_LEVEL: Setting = Setting {
    name: "log_level",
    default: "",
    kind: Kind::Word(&["error", "warn", "info", "debug", "trace"]),
    what: "how much the nodes log; without it each does as its configuration says",
};

/// Sets [`crate::quota::Quotas::mailbox`].
pub const MAILBOX: Setting = Setting {
    name: "mailbox_max",
    default: "100000",
    kind: Kind::Number { min: 10, max: 10_000_000 },
    what: "invocations in the mailbox of one object at which it refuses clients; messages of handlers still queue",
};

/// Sets [`crate::quota::Quotas::state_bytes`].
pub const STATE_BYTES: Setting = Setting {
    name: "state_bytes_max",
    default: "67108864",
    kind: Kind::Number { min: 1 << 10, max: 4 << 30 },
    what: "bytes to which the state of one object may grow",
};

/// Sets [`crate::quota::Quotas::journal_bytes`].
pub const JOURNAL_BYTES: Setting = Setting {
    name: "journal_bytes_max",
    default: "268435456",
    kind: Kind::Number { min: 1 << 20, max: 4 << 30 },
    what: "bytes of a journal at which its flow is cancelled; each entry counts 2048 bytes plus its payload",
};

/// Bounds the memory of running flows. Each node enforces it locally, so it is not part of [`crate::quota::Quotas`].
pub const FLOW_MEMORY: Setting = Setting {
    name: "flow_memory_bytes",
    default: "268435456",
    kind: Kind::Number { min: 1 << 20, max: 1 << 40 },
    what: "bytes of arguments, state and journals that one node loads for running flows; further large flows wait",
};

/// All settings.
pub const SETTINGS: &[Setting] = &[
    REPLICATION_FACTOR,
    SNAPSHOT_INTERVAL,
    SNAPSHOT_KEEP,
    REPLACE_AFTER,
    LOG_LEVEL,
    MAILBOX,
    STATE_BYTES,
    JOURNAL_BYTES,
    FLOW_MEMORY,
];

const MONTH_MS: u64 = 30 * 24 * 60 * 60 * 1000;

impl Setting {
    /// The setting with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        SETTINGS.iter().find(|setting| setting.name == name)
    }

    /// Returns an error message for the operator, or `None` if `value` is valid.
    #[must_use]
    pub fn fault(&self, value: &str) -> Option<String> {
        let fits = match self.kind {
            // Digits only: what is kept is the one way to write a number.
            Kind::Number { min, max } => {
                value.parse::<u64>().is_ok_and(|number| (min..=max).contains(&number) && number.to_string() == value)
            }
            Kind::Word(words) => words.contains(&value),
        };
        let shown: String = value.chars().take(64).collect();
        (!fits).then(|| format!("`{}` is {}, not `{shown}`", self.name, self.expected()))
    }

    /// Describes the accepted values for users.
    #[must_use]
    pub fn expected(&self) -> String {
        match self.kind {
            Kind::Number { min, max } => format!("a number from {min} to {max}"),
            Kind::Word(words) => format!("one of {}", words.join(", ")),
        }
    }

    /// Parses the stored `value` as a number. Returns the default if it is absent or invalid.
    #[must_use]
    pub fn number(&self, value: Option<&str>) -> u64 {
        let set = value.filter(|value| self.fault(value).is_none()).unwrap_or(self.default);
        set.parse().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_values() {
        for setting in SETTINGS {
            assert_eq!(Setting::named(setting.name), Some(setting));
            assert!(setting.default.is_empty() || setting.fault(setting.default).is_none(), "{}", setting.name);
        }
        assert_eq!(Setting::named("colour"), None);
        assert_eq!(REPLICATION_FACTOR.number(None), 3);
        assert_eq!(REPLACE_AFTER.number(Some("20000")), 20_000);
        assert_eq!(REPLACE_AFTER.number(Some("1")), 600_000, "below what may be");
    }

    #[test]
    fn what_does_not_fit_is_named() {
        for value in ["", "0", "8", "-1", "+3", "03", " 3", "3.0", "three", "99999999999999999999999"] {
            let fault = REPLICATION_FACTOR.fault(value).expect(value);
            assert_eq!(fault, format!("`replication_factor` is a number from 1 to 7, not `{value}`"));
        }
        assert_eq!(REPLICATION_FACTOR.fault("7"), None);
        assert_eq!(LOG_LEVEL.fault("debug"), None);
        assert!(LOG_LEVEL.fault("DEBUG").is_some() && LOG_LEVEL.fault("").is_some());
    }
}
