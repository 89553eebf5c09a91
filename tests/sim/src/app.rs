//! The handlers that the simulated nodes run.

pub(crate) mod bank;
pub(crate) mod basket;
pub(crate) mod book;
pub(crate) mod deployment;
pub(crate) mod feed;
mod haul;
pub(crate) mod member;
pub(crate) mod meter;
mod observed;
pub(crate) mod scripts;
mod sluice;
pub(crate) mod tally;
pub(crate) mod ticket;
pub(crate) mod till;
pub(crate) mod visit;
pub(crate) mod wallet;

use basket::Build;

use crate::scenario::Scenario;

pub(crate) fn registry(build: Build, scenario: Scenario) -> abide::Registry {
    let changed = match build {
        Build::Old => abide::Registry::builder().bind::<basket::old::Basket>().bind::<basket::old::Courier>(),
        Build::New => abide::Registry::builder().bind::<basket::new::Basket>().bind::<basket::new::Courier>(),
    };
    let changed = match build {
        _ if scenario.deploy == 0 => changed,
        Build::Old => changed.bind::<till::old::Till>().bind::<till::old::Kiosk>(),
        Build::New => changed.bind::<till::new::Till>().bind::<till::new::Kiosk>(),
    };
    let changed = match build {
        _ if scenario.indexes.is_none() => changed,
        Build::Old => changed.bind::<ticket::old::Ticket>(),
        Build::New => changed.bind::<ticket::new::Ticket>(),
    };
    let changed = match build {
        _ if scenario.transactions.is_none() => changed,
        Build::Old => changed.bind::<wallet::Wallet>().bind::<member::old::Member>(),
        Build::New => changed.bind::<wallet::Wallet>().bind::<member::new::Member>(),
    };
    let changed = if scenario.moves.is_some() { changed.bind::<haul::Haul>() } else { changed };
    let changed = if scenario.has_rooms { changed.bind::<promises::Lobby>() } else { changed };
    let changed = if scenario.has_key_waits { changed.bind::<sluice::Sluice>() } else { changed };
    let native = changed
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
        .bind::<feed::Feed>()
        .bind::<meter::Meter>()
        .bind::<visit::Visit>();
    let all = deployment::move_services(native, scenario);
    if scenario.pauses_handlers { observed::wrap_services(all).build() } else { all.build() }
}
