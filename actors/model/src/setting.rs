//! Cluster settings. They apply to all nodes, can change at run time, and are stored in [`crate::table::Settings`].

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setting {
    pub name: &'static str,
    /// The value of an unset setting. If empty, each node uses its own configuration.
    pub default: &'static str,
    pub kind: Kind,
    /// A one-line description.
    pub what: &'static str,
}

/// The values that a setting accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A whole number within bounds, both included.
    Number { min: u64, max: u64 },
    /// One of these words.
    Word(&'static [&'static str]),
}

/// With an even number of replicas, one is a learner.
pub const REPLICATION_FACTOR: Setting = Setting {
    name: "replication_factor",
    default: "3",
    kind: Kind::Number { min: 1, max: 7 },
    what: "replicas of a partition when there are enough nodes; of an even number one has no vote",
};

pub const SNAPSHOT_INTERVAL: Setting = Setting {
    name: "snapshot_interval",
    default: "600000",
    kind: Kind::Number { min: 0, max: MONTH_MS },
    what: "ms between two snapshots of a partition; 0 takes none by time; if unset, a continuous backup may wait longer",
};

pub const SNAPSHOT_KEEP: Setting = Setting {
    name: "snapshot_keep",
    default: "3",
    kind: Kind::Number { min: 1, max: 1_000 },
    what: "snapshots of a partition that are kept whatever their age",
};

pub const SNAPSHOT_RETENTION: Setting = Setting {
    name: "snapshot_retention",
    default: "86400000",
    kind: Kind::Number { min: RETENTION_MS_MIN, max: 13 * MONTH_MS },
    what: "ms for which snapshots are kept",
};

pub const SNAPSHOT_WINDOW: Setting = Setting {
    name: "snapshot_window",
    default: "",
    kind: Kind::Number { min: 0, max: WINDOW_MS_MAX },
    what: "ms for which every moment can be restored; 0 uploads no log; if unset, the last `snapshot.window` applies",
};

/// Keeps the nodes' `snapshot.window`, so that a node which loses that setting does not delete the uploaded log. Only the
/// controller sets it, so it is not among the [`SETTINGS`].
pub const NODES_WINDOW: Setting = Setting {
    name: "snapshot_window_of_nodes",
    default: "0",
    kind: Kind::Number { min: 0, max: WINDOW_MS_MAX },
    what: "ms of the longest `snapshot.window` that the nodes had last",
};

/// Keeps the nodes' `snapshot.key = "plain"`, which users set and remove together with the window. It is as internal as
/// [`NODES_WINDOW`].
pub const NODES_PLAIN: Setting = Setting {
    name: "snapshot_plain_of_nodes",
    default: "0",
    kind: Kind::Number { min: 0, max: 1 },
    what: "1 if the nodes have accepted an unencrypted log, and none has used a key since",
};

/// The longest window of the continuous backup.
pub const WINDOW_MS_MAX: u64 = 13 * MONTH_MS;

pub const REPLACE_AFTER: Setting = Setting {
    name: "replace_after",
    default: "600000",
    kind: Kind::Number { min: 10_000, max: MONTH_MS },
    what: "ms of silence after which the replicas of a node are rebuilt on other nodes",
};

pub const LOG_LEVEL: Setting = Setting {
    name: "log_level",
    default: "",
    kind: Kind::Word(&["error", "warn", "info", "debug", "trace"]),
    what: "log level of all nodes; if unset, each node uses its own configuration",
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

/// Makes requests by id look for an [`crate::import::ImportedAlias`] first, which costs them a read.
pub const IMPORTED_IDS: Setting = Setting {
    name: "imported_ids",
    default: "off",
    kind: Kind::Word(&["off", ON]),
    what: "whether clients can use Restate's ids of calls that an import has given other ids; the import sets it",
};
pub const ON: &str = "on";

/// The default applies from [`crate::level::ONE_BUILD_BY_DEFAULT`].
pub const PARTITION_BUILDS: Setting = Setting {
    name: "partition_builds",
    default: ONE_BUILD,
    kind: Kind::Word(&[MIXED_BUILDS, ONE_BUILD]),
    what: "with `one`, only the build of most of a partition's voters runs its code; with `mixed`, every leader does",
};
pub const ONE_BUILD: &str = "one";
pub const MIXED_BUILDS: &str = "mixed";

pub const SETTINGS: &[Setting] = &[
    REPLICATION_FACTOR,
    SNAPSHOT_INTERVAL,
    SNAPSHOT_KEEP,
    SNAPSHOT_RETENTION,
    SNAPSHOT_WINDOW,
    REPLACE_AFTER,
    LOG_LEVEL,
    MAILBOX,
    STATE_BYTES,
    JOURNAL_BYTES,
    FLOW_MEMORY,
    IMPORTED_IDS,
    PARTITION_BUILDS,
];

const MONTH_MS: u64 = 30 * 24 * 60 * 60 * 1000;
const RETENTION_MS_MIN: u64 = 15 * 60 * 1000;

impl Setting {
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        SETTINGS.iter().find(|setting| setting.name == name)
    }

    /// Returns an error message for the operator, or `None` if `value` is valid.
    #[must_use]
    pub fn fault(&self, value: &str) -> Option<String> {
        let fits = match self.kind {
            // Accept only the canonical spelling of a number.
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
    fn setting_defaults_are_valid() {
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
    fn invalid_value_error_names_the_range() {
        for value in ["", "0", "8", "-1", "+3", "03", " 3", "3.0", "three", "99999999999999999999999"] {
            let fault = REPLICATION_FACTOR.fault(value).expect(value);
            assert_eq!(fault, format!("`replication_factor` is a number from 1 to 7, not `{value}`"));
        }
        assert_eq!(REPLICATION_FACTOR.fault("7"), None);
        assert_eq!(LOG_LEVEL.fault("debug"), None);
        assert!(LOG_LEVEL.fault("DEBUG").is_some() && LOG_LEVEL.fault("").is_some());
    }
}
