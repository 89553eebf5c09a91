//! Catches panics of user code, including panics in destructors.

use std::any::Any;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::{Deref, DerefMut};
use std::panic::{self, AssertUnwindSafe, Location, catch_unwind, resume_unwind};
use std::sync::{Mutex, PoisonError};

/// Maximum source locations to remember. Panics at further ones are always printed.
const PLACES_MAX: usize = 1_000;

thread_local! {
    /// Whether this thread runs user code whose panics are caught.
    static CATCHES: Cell<bool> = const { Cell::new(false) };
    /// Whether this thread gives invented values to user code, whose panics are then no faults.
    static PROBES: Cell<bool> = const { Cell::new(false) };
    /// The latest panic of that code. A payload has no location, so the hook passes it on here.
    static LATEST: Cell<Option<CaughtPanic>> = const { Cell::new(None) };
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CaughtPanic {
    pub(crate) message: String,
    /// `file:line:column`. It is known only after [`print_panics_once`].
    pub(crate) place: Option<String>,
}

impl CaughtPanic {
    /// Continues a panic of another thread on this one.
    pub(crate) fn resume(self) -> ! {
        let payload = Box::new(self.message.clone());
        self.remember();
        resume_unwind(payload)
    }

    fn remember(self) {
        // The variable is gone while its thread ends.
        let _ = LATEST.try_with(|latest| latest.set(Some(self)));
    }

    fn of(payload: &(dyn Any + Send)) -> Self {
        let message = message(payload);
        let latest = LATEST.try_with(Cell::take).ok().flatten();
        // `resume_unwind` skips the hook, so the latest panic may be an earlier one that the code has caught itself.
        latest.filter(|latest| latest.message == message).unwrap_or(Self { message, place: None })
    }
}

/// Installs a hook that records the source location of handler panics, and prints them once per location. Every retry
/// repeats the panic, and the invocation already records it.
///
/// The hook is process-wide, so only programs that run a node should call this.
pub fn print_panics_once() {
    let printed = Mutex::new(BTreeSet::new());
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        if PROBES.get() && cfg!(panic = "unwind") {
            return;
        }
        let is_known = |place: &Location<'_>| {
            let mut printed = printed.lock().unwrap_or_else(PoisonError::into_inner);
            let place = (place.file().to_owned(), place.line(), place.column());
            printed.contains(&place) || (printed.len() < PLACES_MAX && !printed.insert(place))
        };
        if CATCHES.get() {
            CaughtPanic { message: message(panic.payload()), place: panic.location().map(ToString::to_string) }
                .remember();
        }
        if !(CATCHES.get() && panic.location().is_some_and(is_known)) {
            print(panic);
        }
    }));
}

/// Runs `probe`, which must catch the panics of user code. The hook of [`print_panics_once`] does not print them.
pub fn hiding_panics<T>(probe: impl FnOnce() -> T) -> T {
    let outer = PROBES.replace(true);
    let result = probe();
    PROBES.set(outer);
    result
}

/// Runs user code and returns its panic as an error.
///
/// After a panic, callers must drop any value that the code was changing, because its state is unknown.
pub(crate) fn catch<T>(code: impl FnOnce() -> T) -> Result<T, CaughtPanic> {
    let outer = CATCHES.replace(true);
    let result = catch_unwind(AssertUnwindSafe(code));
    CATCHES.set(outer);
    result.map_err(|payload| CaughtPanic::of(payload.as_ref()))
}

fn message(payload: &(dyn Any + Send)) -> String {
    match (payload.downcast_ref::<&str>(), payload.downcast_ref::<String>()) {
        (Some(text), _) => (*text).to_owned(),
        (_, Some(text)) => text.clone(),
        _ => "no message".to_owned(),
    }
}

/// Catches panics in the destructor of a user's value.
pub(crate) struct Guarded<T>(Option<T>);

impl<T> Guarded<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(Some(value))
    }
}

impl<T> Deref for Guarded<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("only drop takes the value")
    }
}

impl<T> DerefMut for Guarded<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_mut().expect("only drop takes the value")
    }
}

impl<T> Drop for Guarded<T> {
    fn drop(&mut self) {
        let value = self.0.take();
        if let Err(panic) = catch(|| drop(value)) {
            tracing::warn!(panic = panic.message, "a handler's value panicked while it was dropped");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panics_become_messages() {
        assert_eq!(catch(|| 7), Ok(7));
        let message = |code: fn()| catch(code).unwrap_err().message;
        assert_eq!(message(|| panic!("plain")), "plain");
        assert_eq!(message(|| panic!("with {}", 1)), "with 1");
        assert_eq!(message(|| std::panic::panic_any(3)), "no message");
    }

    #[test]
    fn resumed_panic_has_its_own_place_and_never_that_of_another() {
        let earlier = CaughtPanic { message: "earlier".into(), place: Some("app.rs:7:9".into()) };
        assert_eq!(catch::<()>(|| earlier.clone().resume()), Err(earlier.clone()));
        earlier.remember();
        assert_eq!(catch::<()>(|| resume_unwind(Box::new("later"))).unwrap_err().place, None);
    }

    #[test]
    fn panicking_drop_ends_at_the_guard() {
        struct Bomb;
        impl Drop for Bomb {
            fn drop(&mut self) {
                panic!("dropped");
            }
        }
        drop(Guarded::new(Bomb));
    }
}
