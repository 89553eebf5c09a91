//! The samples and SDK tests of release `5a508b6`, built against today's `abide`. See `../README.md`.

mod patterns;

#[path = "samples/src"]
pub(crate) mod library {
    pub mod bank;
    pub mod chat;
    pub mod checkout;
    pub mod greeter;
    pub mod reminders;
    pub mod signup;
    pub mod trouble;
}

#[path = "samples/src/bin/bank.rs"]
mod program_bank;
#[path = "samples/src/bin/bank-check.rs"]
mod program_bank_check;
#[path = "samples/src/bin/chat.rs"]
mod program_chat;
#[path = "samples/src/bin/checkout.rs"]
mod program_checkout;
#[path = "samples/src/bin/greeter.rs"]
mod program_greeter;
#[path = "samples/src/bin/reminders.rs"]
mod program_reminders;
#[path = "samples/src/bin/signup.rs"]
mod program_signup;
#[path = "samples/src/bin/trouble.rs"]
mod program_trouble;

#[path = "samples/tests/bank.rs"]
mod sample_bank;
#[path = "samples/tests/chat.rs"]
mod sample_chat;
#[path = "samples/tests/checkout.rs"]
mod sample_checkout;
#[path = "samples/tests/greeter.rs"]
mod sample_greeter;
#[path = "samples/tests/reminders.rs"]
mod sample_reminders;
#[path = "samples/tests/signup.rs"]
mod sample_signup;
#[path = "samples/tests/trouble.rs"]
mod sample_trouble;
#[path = "samples/tests/tutorial.rs"]
mod sample_tutorial;

#[path = "sdk/abide/tests/client.rs"]
mod abide_client;
#[path = "sdk/abide/tests/embedded.rs"]
mod abide_embedded;
#[path = "sdk/abide/tests/schedules.rs"]
mod abide_schedules;
#[path = "sdk/abide/tests/world.rs"]
mod abide_world;

#[path = "sdk/core/tests/chaos.rs"]
mod core_chaos;
#[path = "sdk/core/tests/flow.rs"]
mod core_flow;
#[path = "sdk/core/tests/handlers.rs"]
mod core_handlers;
#[path = "sdk/core/tests/http.rs"]
mod core_http;
#[path = "sdk/core/tests/versions.rs"]
mod core_versions;
#[path = "sdk/core/tests/workflow.rs"]
mod core_workflow;
