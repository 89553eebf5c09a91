//! The greeter: the smallest possible program.

use abide::prelude::*;

/// A service, which has no key and no state.
#[service]
#[derive(Default)]
pub struct Greeter;

#[handlers]
impl Greeter {
    /// Returns a greeting.
    fn greet(&self, _cx: &mut Turn, name: String) -> String {
        format!("Hello, {name}!")
    }
}
