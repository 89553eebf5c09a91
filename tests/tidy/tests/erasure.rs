//! The effect of an erasure on each table. `rule::erasure` in abide-machine implements and tests it.

use std::collections::BTreeSet;

use crate::repository::read;
use Decision::{Follows, NoData, Scanned, Stays};

enum Decision {
    /// A phase of the erasure removes the rows.
    Scanned,
    /// The rows go with those of the named tables.
    Follows(&'static [&'static str]),
    /// Neither keys nor data of objects are stored here.
    NoData,
    /// The rows may name a key or hold its data. The page on erasure lists them under the given words.
    Stays(&'static str),
}

const DECISIONS: &[(&str, Decision)] = &[
    ("Applied", NoData),
    ("Invocations", Scanned),
    ("Completions", Scanned),
    ("Results", Follows(&["Completions"])),
    ("Journals", Follows(&["Invocations", "Completions"])),
    ("Objects", Scanned),
    ("States", Follows(&["Objects"])),
    ("Mailboxes", Follows(&["Invocations"])),
    ("Timers", Follows(&["Invocations", "Schedules"])),
    ("NamedTimers", Follows(&["Invocations"])),
    ("RepeatingTimers", Follows(&["Invocations"])),
    ("Occupancies", Follows(&["Objects"])),
    ("OccupiedTurns", Follows(&["Objects"])),
    ("TransactionLines", Follows(&["Invocations"])),
    ("Outbox", Stays("messages that the erased key has sent")),
    ("Sequences", NoData),
    ("Ready", Follows(&["Invocations"])),
    // Each command that runs a chunk of an erasure first moves these positions to existing rows.
    ("Takeovers", Follows(&["Invocations"])),
    ("ActiveBuilds", NoData),
    ("StartedBuilds", NoData),
    ("TypeHistories", NoData),
    ("Promises", Scanned),
    ("Expiries", Follows(&["Completions", "Objects", "Entries", "Promises"])),
    ("Failures", Follows(&["Invocations"])),
    ("Letters", Scanned),
    ("LetterBounds", NoData),
    ("Schedules", Scanned),
    ("Lanes", Follows(&["Invocations"])),
    ("Cluster", NoData),
    ("Nodes", NoData),
    ("Placements", NoData),
    ("Settings", NoData),
    ("Listings", Follows(&["Invocations", "Completions"])),
    ("Counts", Follows(&["Invocations", "Completions"])),
    ("Deployments", NoData),
    ("CrowdedMailboxes", Follows(&["Invocations"])),
    ("AccessPolicy", NoData),
    ("AccessTokens", Stays("key prefixes of tokens")),
    ("AuditEntries", Stays("audit entries")),
    ("AuditBounds", NoData),
    ("Receipts", Stays("ids of erased invocations")),
    ("Entries", Scanned),
    ("Limits", Stays("tenant of a limit")),
    ("TenantWords", Scanned),
    ("LimitQueues", Follows(&["Invocations"])),
    ("Permits", Follows(&["Invocations"])),
    ("RestoredLogs", NoData),
    ("Erasures", NoData),
    ("ActiveErasures", Scanned),
    ("AwaitingErasure", Follows(&["ActiveErasures"])),
    ("ErasedRequests", Stays("ids of erased invocations")),
    ("ErasureSpreads", Follows(&["ActiveErasures"])),
    ("TrackedServices", NoData),
    ("ResultKeys", Scanned),
    ("UnauditedErasures", NoData),
    ("IndexDefinitions", Follows(&["Objects"])),
    ("IndexRows", Follows(&["Objects"])),
    ("IndexCounts", Follows(&["Objects"])),
    ("LaterParts", Follows(&["Invocations"])),
    ("Prepared", Follows(&["Invocations"])),
    ("Claims", Follows(&["Objects"])),
    ("Duplicates", Follows(&["Objects"])),
    ("FeedDefinitions", NoData),
    ("FeedChanges", Stays("SHA-256 of an erased key")),
    ("FeedSubjects", Scanned),
    ("Holds", Follows(&["ActiveErasures"])),
    ("ScopeRules", NoData),
    ("ImportLinks", Stays("ids of erased invocations")),
    ("ImportAliases", Stays("the aliases of an")),
    ("AwayKeys", Scanned),
    ("Subscriptions", Stays("the hash with which a subscription")),
    ("Sources", NoData),
];

#[test]
fn every_table_has_a_decision() {
    let source = read("actors/model/src/table.rs");
    let declarations = source.lines().filter_map(|line| line.trim().split_once(", 0x"));
    let tables: BTreeSet<_> = declarations.map(|(name, _)| name).filter(|name| !name.contains(' ')).collect();
    let decided: BTreeSet<_> = DECISIONS.iter().map(|(name, _)| *name).collect();
    assert_eq!(tables, decided, "decide what an erasure does with each table");
}

#[test]
fn every_decision_leads_to_a_scan_or_to_the_manual() {
    let page = read("ops/manual/src/reference/erasure.md");
    let is_scanned = |table: &&str| DECISIONS.iter().any(|(name, it)| name == table && matches!(it, Scanned));
    for (name, decision) in DECISIONS {
        match decision {
            Follows(tables) => assert!(tables.iter().all(is_scanned), "{name} follows a table that is not scanned"),
            Stays(words) => assert!(page.contains(words), "the page does not mention {name} as `{words}`"),
            Scanned | NoData => {}
        }
    }
}
