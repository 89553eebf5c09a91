//! Sample applications: [`bank`], [`chat`], [`checkout`], [`desk`], [`greeter`], [`reminders`], [`signup`], [`tour`]
//! and [`trouble`]. Each is a program in `src/bin`. The sample `agent` has all its code there.

pub mod bank;
pub mod chat;
pub mod checkout;
pub mod desk;
pub mod greeter;
pub mod reminders;
pub mod reports;
pub mod signup;
pub mod tour;
pub mod trouble;
mod typescript;
