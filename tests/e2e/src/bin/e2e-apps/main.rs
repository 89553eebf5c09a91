//! The applications of the end-to-end tests. They share one executable, because each would link the whole node.
//!
//! The name under which the executable is started selects the application. [`e2e::program::link`] provides these names.

mod actors;
mod billing;
mod build_1;
mod build_2;
mod deliveries;
mod drills;
mod faulty;
mod kiosk;
mod large;
mod life;
mod live;
mod members;
mod players;
mod projected;
mod register;
mod shop;
mod staff;
mod timers;
mod trouble;
mod vault;

use std::path::PathBuf;
use std::process::ExitCode;

fn main() -> ExitCode {
    let path = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    match path.file_name().unwrap_or_default().to_string_lossy().as_ref() {
        "actors" => actors::serve(),
        "bank" => abide::Server::builder().bind::<samples::bank::Account>().serve(),
        "billing" => billing::serve(),
        "binders" => abide::Server::builder().bind::<promises::Binder>().bind::<promises::Lobby>().serve(),
        "build-1" => build_1::serve(),
        "build-2" => build_2::serve(),
        "cards" => projected::serve_cards(),
        "chat" => samples::chat::program::serve(),
        "coupons" => projected::serve_coupons(),
        "deliveries" => deliveries::serve(),
        "desk" => samples::desk::serve(),
        "drills" => drills::serve(),
        "faulty" => faulty::serve(),
        "kiosk" => kiosk::serve(),
        "large" => large::serve(),
        "life" => life::serve(),
        "live" => live::serve(),
        "members" => members::serve(),
        "players" => players::serve(),
        "register" => register::serve(),
        "register-next" => {
            // Simulates a future build.
            abide_model::codec::become_next();
            register::serve()
        }
        "shop" => shop::serve(),
        "staff" => staff::serve(),
        "tallies" => projected::serve_tallies(),
        "timers" => timers::serve(),
        "trouble" => trouble::serve(),
        "vault" => vault::serve(),
        "vouchers" => projected::serve_vouchers(),
        other => {
            eprintln!("there is no application `{other}`; start this program through a link named after one");
            ExitCode::FAILURE
        }
    }
}
