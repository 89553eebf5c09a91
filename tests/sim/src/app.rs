//! The handlers that the simulated nodes run.

pub(crate) mod bank;
pub(crate) mod book;
pub(crate) mod scripts;
pub(crate) mod tally;
pub(crate) mod visit;

pub(crate) fn registry() -> abide::Registry {
    abide::Registry::builder()
        .bind::<bank::Account>()
        .bind::<bank::Counter>()
        .bind::<scripts::Cart>()
        .bind::<scripts::Errand>()
        .bind::<scripts::Deal>()
        .bind::<tally::Tally>()
        .bind::<tally::Relay>()
        .bind::<tally::Once>()
        .bind::<tally::Brief>()
        .bind::<book::Book>()
        .bind::<visit::Visit>()
        .build()
}
