//! Refuses clocks, random values, timers and tasks outside of a step.

use syn::Error;

use super::imports::{Namespace, Scope, Segments};
use super::source::Source;
use super::survey::{Mention, Survey, Usage};
use super::values::{Lazy, Values};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Clock,
    Random,
    Id,
    Sleep,
    Timeout,
    Select,
    Spawn,
    /// A set of tasks, which is harmless until it is used.
    TaskSet,
    Blocking,
}

/// The refused functions, as a prefix and the names under it.
///
/// `..` stands for any modules. A prefix that begins with it also covers the crates that re-export the item.
#[rustfmt::skip]
const FUNCTIONS: &[(Kind, &[&str], &[&str])] = &[
    (Kind::Clock, &["..", "SystemTime"], &["now"]),
    (Kind::Clock, &["..", "Instant"], &["now"]),
    (Kind::Clock, &["..", "UNIX_EPOCH"], &["elapsed"]),
    (Kind::Clock, &["..", "Utc"], &["now", "today"]),
    (Kind::Clock, &["chrono", "..", "Local"], &["now", "today"]),
    (Kind::Clock, &["jiff", "Timestamp"], &["now"]),
    (Kind::Clock, &["jiff", "Zoned"], &["now"]),
    (Kind::Clock, &["..", "OffsetDateTime"], &["now_utc", "now_local"]),
    (Kind::Clock, &["time", "UtcDateTime"], &["now"]),
    (Kind::Random, &["rand"], &[
        "fill", "make_rng", "random", "random_bool", "random_iter", "random_range", "random_ratio", "rng",
    ]),
    (Kind::Random, &[".."], &["thread_rng", "OsRng", "SysRng", "from_entropy", "from_os_rng", "try_from_os_rng"]),
    (Kind::Random, &["..", "ThreadRng"], &["default"]),
    (Kind::Random, &["fastrand"], &[
        "alphabetic", "alphanumeric", "bool", "char", "choice", "choose_multiple", "digit", "f32", "f64", "fill", "i8",
        "i16", "i32", "i64", "i128", "isize", "lowercase", "shuffle", "u8", "u16", "u32", "u64", "u128", "uppercase",
        "usize",
    ]),
    (Kind::Random, &["fastrand", "Rng"], &["new", "default"]),
    (Kind::Random, &["getrandom"], &["fill", "getrandom", "u32", "u64"]),
    (Kind::Id, &["..", "Uuid"], &["new_v4", "new_v7", "now_v1", "now_v6", "now_v7"]),
    (Kind::Id, &["ulid", "Ulid"], &["new"]),
    (Kind::Sleep, &["tokio", "time"], &["sleep", "sleep_until", "interval", "interval_at"]),
    (Kind::Timeout, &["tokio", "time"], &["timeout", "timeout_at"]),
    (Kind::Spawn, &["tokio"], &["spawn"]),
    (Kind::Spawn, &["tokio", "task"], &["spawn", "spawn_local"]),
    (Kind::Spawn, &["tokio", "runtime", "Handle", "current"], &["spawn"]),
    (Kind::TaskSet, &["tokio", "task", "JoinSet"], &["new"]),
    (Kind::Blocking, &["tokio", "task"], &["spawn_blocking"]),
];

/// The refused macros, in the form of [`FUNCTIONS`].
const MACROS: &[(Kind, &[&str], &[&str])] = &[
    (Kind::Select, &["tokio"], &["select"]),
    (Kind::Select, &["futures"], &["select"]),
    (Kind::Select, &["futures_util"], &["select"]),
    (Kind::Id, &["nanoid"], &["nanoid"]),
];

impl Kind {
    /// Returns the fault and its remedy.
    fn explanation(self) -> (&'static str, &'static str) {
        match self {
            Self::Clock => (
                "gives another time in each replay",
                "write `cx.now()` or `SystemTime::from(cx.now())`, or read the clock inside `cx.run`",
            ),
            Self::Random => (
                "gives other numbers in each replay",
                "write `cx.random()` or seed a generator with it; generate a secret inside `cx.run`",
            ),
            Self::Id => (
                "gives another id in each replay",
                "build the id from `cx.random_u128()`, or generate it inside `cx.run`\n\
                 for a UUID, write `uuid::Builder::from_random_bytes(cx.random_u128().to_le_bytes()).into_uuid()`",
            ),
            Self::Sleep => ("starts over in each replay", "write `cx.sleep(duration)` or `cx.sleep_until(time)`"),
            Self::Timeout => (
                "is not journaled, so a replay can take the other path",
                "write `cx.timeout(duration, future)`, or move it inside `cx.run`",
            ),
            Self::Select => (
                "polls in random order, so a replay can take another branch",
                "write `cx.race(a, b)` or `cx.select_all(futures)`",
            ),
            Self::Spawn | Self::TaskSet => (
                "starts work that a replay repeats and a crash loses",
                "write `cx.join` or `cx.join_all` over steps, or send a message",
            ),
            Self::Blocking => ("runs again in each replay", "write `cx.run_blocking(name, closure)`"),
        }
    }
}

pub(super) fn check(survey: &Survey, source: &Source) -> Vec<Error> {
    let refusal = |mention: &Mention| {
        let kind = kind_of(mention, &survey.scope, source).filter(|&kind| is_mistake(kind, mention, &survey.values))?;
        let (fault, remedy) = kind.explanation();
        let bang = if matches!(mention.usage, Usage::Macro { .. }) { "!" } else { "" };
        let message = format!(
            "outside of a step, `{}{bang}` {fault}: {remedy}\n\
             to allow it, mark the statement or the method with `#[abide::unchecked]`",
            segments(mention).join("::")
        );
        Some(Error::new_spanned(&mention.path, message))
    };
    survey.mentions.iter().filter_map(refusal).collect()
}

fn segments(mention: &Mention) -> Segments {
    mention.path.segments.iter().map(|segment| segment.ident.to_string()).collect()
}

fn kind_of(mention: &Mention, body: &Scope, source: &Source) -> Option<Kind> {
    let path = segments(mention);
    let (table, namespace) = match mention.usage {
        Usage::Macro { .. } => (MACROS, Namespace::Macro),
        _ => (FUNCTIONS, Namespace::Value),
    };
    // Most paths end here, so most files are never scanned.
    let (name, modules) = path.split_last()?;
    let resembles = |(_, prefix, names): &(Kind, &[&str], &[&str])| {
        let owners = modules.last().zip(prefix.last());
        names.contains(&name.as_str()) && owners.is_none_or(|(written, known)| written == known || *known == "..")
    };
    if !table.iter().any(resembles) && !source.may_be_alias(&path[0]) {
        return None;
    }

    let file = source.items();
    let mut scopes = file.scopes.clone();
    let scope = scopes.add(Scope { parent: Some(file.here), ..body.clone() });
    let is_absolute = mention.path.leading_colon.is_some();
    let meanings = if is_absolute { vec![path] } else { scopes.resolve(scope, &path, namespace) };
    meanings.iter().find_map(|meaning| {
        let (name, modules) = meaning.split_last()?;
        let entry = table.iter().find(|(_, prefix, names)| names.contains(&name.as_str()) && fits(modules, prefix));
        entry.map(|(kind, ..)| *kind)
    })
}

fn fits(modules: &[String], pattern: &[&str]) -> bool {
    match pattern.split_first() {
        None => modules.is_empty(),
        Some((&"..", rest)) => (0..=modules.len()).any(|skipped| fits(&modules[skipped..], rest)),
        Some((first, rest)) => modules.first().is_some_and(|module| module == first) && fits(&modules[1..], rest),
    }
}

fn is_mistake(kind: Kind, mention: &Mention, values: &Values) -> bool {
    let Mention { path, usage, position, target } = mention;
    let is_generator = path.segments.last().is_some_and(|last| last.ident.to_string().ends_with("Rng"));
    let takes_effect = match (kind, *usage) {
        // The real clocks have no argument, and a biased `select!` polls in a fixed order.
        (Kind::Clock, Usage::Call { has_arguments: true }) | (Kind::Select, Usage::Macro { is_biased: true }) => false,
        (Kind::Sleep | Kind::Timeout | Kind::TaskSet, _) => values.runs_in_flow(Lazy::Future, *target),
        // `OsRng` is a value, which a step may capture.
        (_, Usage::Value(_)) if is_generator => values.is_read_in_flow(*target),
        (_, Usage::Value(lazy)) => values.runs_in_flow(lazy, *target),
        _ => true,
    };
    let is_harmless = matches!(kind, Kind::Clock | Kind::Random | Kind::Id) && values.is_only_logged(*target);
    takes_effect && !is_harmless && values.is_in_flow(&position.bodies)
}
