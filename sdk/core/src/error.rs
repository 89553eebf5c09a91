//! Errors of handlers, steps and calls.

pub(crate) mod journal;
mod stored;

use std::any::{Any, type_name};
use std::fmt;
use std::mem::discriminant;
use std::time::Duration;

use abide_model::authorization::WITHHELD_MESSAGE;
use abide_model::causes::with_causes;
use abide_model::concealment::conceal;
use abide_model::error;
use abide_model::id::InvocationId;
use abide_model::index::claim;
pub use abide_model::protocol::CODE_METADATA;
use abide_model::protocol::Failure;
use abide_model::wording::DEADLOCK_INTRODUCTION;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::retry_after::RetryAfter;
pub use stored::StoredError;
pub(crate) use stored::{EXACT_ERROR_METADATA, encode_error, verified_exact_form};

/// The metadata key for the JSON of a handler's own error.
pub const ERROR_METADATA: &str = "abide-error";

/// A final failure, which is returned to the caller and not retried.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Terminal {
    /// HTTP-like code.
    pub code: u16,
    /// A human-readable description.
    pub message: String,
}

impl Terminal {
    /// Code of a cancelled invocation.
    pub const CANCELLED: u16 = 409;

    /// Creates a failure.
    #[must_use]
    pub fn new(code: u16, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// Returns the error that every pending operation yields when the invocation is cancelled.
    #[must_use]
    pub fn cancelled() -> Self {
        Self::new(Self::CANCELLED, "cancelled")
    }

    /// Returns whether this invocation, or the one it awaited, was cancelled. The code alone also
    /// matches other conflicts.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        // The platform uses the second spelling for an invocation that had not started.
        self.code == Self::CANCELLED && matches!(self.message.as_str(), "cancelled" | "canceled")
    }

    /// Like [`CallError::taken_field`], for an error that a flow has passed on with `?`.
    #[must_use]
    pub fn taken_field(&self) -> Option<&str> {
        claim::taken_field(&self.message).filter(|_| self.code == 409)
    }

    /// Returns the message as users receive it, without the text of a panic or of a step's last error.
    ///
    /// Those texts may contain passwords. Use this method if you copy a failure into state or a result that users read.
    #[must_use]
    pub fn public_message(&self) -> String {
        conceal(&self.message).into_owned()
    }

    pub(crate) fn of(failure: &Failure) -> Self {
        Self::new(u16::try_from(failure.code).unwrap_or(500), failure.message.clone())
    }

    pub(crate) fn failure(&self) -> Failure {
        Failure::new(u32::from(self.code), self.message.clone())
    }
}

/// The error of a step. `std` errors, boxed errors, `anyhow::Error` and strings convert into one that is retried. A
/// [`Terminal`] ends the step, also inside a box or an `anyhow::Error`. A `Box<dyn Error + Send + Sync>` needs
/// [`StepError::boxed`].
///
/// `?` keeps the causes of an error in its message. The constructors keep those of an `anyhow::Error` or an
/// `eyre::Report`. Convert any other error first: `StepError::terminal(400, StepError::from(error))`.
pub struct StepError {
    kind: StepErrorKind,
}

enum StepErrorKind {
    Retryable(Retryable),
    /// The step's result.
    Final(Failure),
}

pub(crate) struct Retryable {
    pub(crate) error: Box<dyn std::error::Error>,
    pub(crate) after: Option<RetryAfter>,
}

impl StepError {
    /// Creates an error after which the step is retried.
    #[must_use]
    pub fn retryable(message: impl fmt::Display) -> Self {
        Self::with_wait(None, message)
    }

    /// Creates an error after which the step is retried, but not before `delay` has passed. The delay is capped at 24
    /// hours.
    ///
    /// The failure counts as an attempt, and the retry policy's delay applies if it is longer. The wait survives
    /// restarts. A cancellation or a [`Flow::timeout`](crate::Flow::timeout) around the step ends it early. Unlike
    /// other retries, it raises no alert, so a step can poll this way.
    #[must_use]
    pub fn retry_in(delay: Duration, message: impl fmt::Display) -> Self {
        Self::with_wait(Some(RetryAfter::Poll(delay)), message)
    }

    /// Like [`StepError::retry_in`], for the value of a `Retry-After` header: seconds or an HTTP date. A missing or
    /// invalid value leaves the delay to the retry policy. A provider that keeps refusing this way raises an alert.
    #[must_use]
    pub fn retry_after(header: Option<impl AsRef<[u8]>>, message: impl fmt::Display) -> Self {
        Self::with_wait(header.and_then(|value| RetryAfter::parse(value.as_ref())), message)
    }

    fn with_wait(after: Option<RetryAfter>, message: impl fmt::Display) -> Self {
        Self { kind: StepErrorKind::Retryable(Retryable { error: text_with_causes(&message).into(), after }) }
    }

    /// Creates an error that becomes the step's result.
    #[must_use]
    pub fn terminal(code: u16, message: impl fmt::Display) -> Self {
        Self::ending(Failure::new(u32::from(code), text_with_causes(&message)))
    }

    /// Ends the step with the program's own error, without a retry. [`Step::typed`](crate::Step::typed) returns it to
    /// the flow. Otherwise, the flow receives a [`Terminal`] with its code and message.
    #[must_use]
    pub fn domain(error: impl HandlerError) -> Self {
        Self::ending(encode_error(&error))
    }

    /// Converts the one kind of box that `?` cannot, because the standard library has no conversion from it into a
    /// `Box<dyn Error>`. Like `?`, it keeps the causes, and the step is retried unless the box holds a [`Terminal`].
    ///
    /// ```
    /// # use abide_sdk::{Flow, StepError, Terminal};
    /// # async fn fetch() -> Result<String, Box<dyn std::error::Error + Send + Sync>> { Ok(String::new()) }
    /// async fn load(cx: &Flow) -> Result<String, Terminal> {
    ///     cx.run("fetch", || async { fetch().await.map_err(StepError::boxed) }).await
    /// }
    /// ```
    #[must_use]
    pub fn boxed(error: Box<dyn std::error::Error + Send + Sync>) -> Self {
        Self::from(error as Box<dyn std::error::Error>)
    }

    fn ending(failure: Failure) -> Self {
        Self { kind: StepErrorKind::Final(failure) }
    }

    /// The final failure, or the retryable error.
    pub(crate) fn into_final(self) -> Result<Failure, Retryable> {
        match self.kind {
            StepErrorKind::Final(failure) => Ok(failure),
            StepErrorKind::Retryable(error) => Err(error),
        }
    }

    /// Returns the error of sqlx that caused a retryable error.
    #[cfg(feature = "sqlx")]
    pub(crate) fn sqlx_cause(&self) -> Option<&sqlx::Error> {
        let StepErrorKind::Retryable(retryable) = &self.kind else { return None };
        std::iter::successors(Some(&*retryable.error), |&error| error.source()).find_map(|error| error.downcast_ref())
    }
}

/// Returns the text of `message`, followed by its causes if its alternate form lists them.
///
/// The type's name decides, because `T` may borrow and so cannot be downcast. Trying both forms would not do: some
/// values, such as those of `itertools::format`, panic when they are displayed twice.
fn text_with_causes<T: fmt::Display>(message: &T) -> String {
    let name = type_name::<T>().trim_start_matches('&');
    let lists_causes = name == type_name::<anyhow::Error>() || name == "eyre::Report";
    if lists_causes { format!("{message:#}") } else { message.to_string() }
}

/// Errors that `?` converts into a [`StepError`]. The trait exists to give all other errors a hint from the compiler.
#[diagnostic::on_unimplemented(
    label = "write `.map_err(StepError::boxed)?` for a `Box<dyn Error + Send + Sync>`, and `.map_err(StepError::retryable)?` for any other value with `Display`"
)]
pub trait IntoStepError: 'static {
    /// Boxes the error.
    fn into_box(self) -> Box<dyn std::error::Error>;
}

// No second implementation can cover `Box<dyn Error + Send + Sync>`, because `std` may add this conversion (E0119).
// A bound on that box instead would refuse `Box<dyn Error>` and errors that are not `Send`.
#[diagnostic::do_not_recommend]
impl<E: Into<Box<dyn std::error::Error>> + 'static> IntoStepError for E {
    fn into_box(self) -> Box<dyn std::error::Error> {
        self.into()
    }
}

impl<E: IntoStepError> From<E> for StepError {
    fn from(error: E) -> Self {
        // Boxing an `anyhow::Error` hides the type inside it.
        let wrapped = (&error as &dyn Any).downcast_ref::<anyhow::Error>();
        if let Some(terminal) = wrapped.and_then(anyhow::Error::downcast_ref::<Terminal>) {
            return Self::ending(terminal.failure());
        }
        match error.into_box().downcast::<Terminal>() {
            Ok(terminal) => Self::ending(terminal.failure()),
            Err(error) => Self { kind: StepErrorKind::Retryable(Retryable { error, after: None }) },
        }
    }
}

/// Prints the message with its causes.
impl fmt::Display for StepError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            StepErrorKind::Retryable(Retryable { error, .. }) => f.write_str(&with_causes(error.as_ref())),
            StepErrorKind::Final(failure) => f.write_str(&failure.message),
        }
    }
}

impl fmt::Debug for StepError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            StepErrorKind::Retryable(Retryable { error, .. }) => write!(f, "retryable: {error}"),
            StepErrorKind::Final(failure) => write!(f, "terminal: {}", failure.message),
        }
    }
}

/// A [`StepError`] on its way to another thread. The boxed error need not be `Send`, so only its text travels.
pub(crate) enum SendableStepError {
    Retryable { message: String, after: Option<RetryAfter> },
    Final(Failure),
}

impl SendableStepError {
    pub(crate) fn new(error: StepError) -> Self {
        match error.into_final() {
            Ok(failure) => Self::Final(failure),
            Err(Retryable { error, after }) => Self::Retryable { message: with_causes(error.as_ref()), after },
        }
    }

    pub(crate) fn restore(self) -> StepError {
        match self {
            Self::Retryable { message, after } => StepError::with_wait(after, message),
            Self::Final(failure) => StepError::ending(failure),
        }
    }
}

/// A handler's own error. It is not retried, and typed callers receive it as [`CallError::Domain`].
///
/// [Derive it](macro@crate::HandlerError) to use `?` on calls, steps and timeouts:
///
/// ```
/// # extern crate abide_sdk as abide;
/// # use abide::prelude::*;
/// #[derive(Debug, Serialize, Deserialize, thiserror::Error, HandlerError)]
/// enum BankError {
///     #[error("overdrawn by {by}")]
///     #[code(422)]
///     Overdrawn { by: i64 },
///     #[error(transparent)]
///     Terminal(Terminal),
/// }
///
/// async fn approval(cx: &Flow) -> Result<bool, BankError> {
///     Ok(cx.timeout(Duration::from_secs(60), cx.awakeable::<bool>().1).await??)
/// }
/// # fn main() {}
/// ```
///
/// The derive keeps the variant with any serde attribute. With an implementation by hand, the error must read back from
/// its JSON as the same variant. Otherwise callers receive [`CallError::Terminal`], and the node logs a warning.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the error of a handler",
    label = "a handler's error has to implement `HandlerError`",
    note = "for a type of your own add `#[derive(HandlerError)]` and a `#[code(409)]`; it needs `Serialize`, `Deserialize` and `Display`, so that callers get it back as `CallError::Domain`",
    note = "for a text or an `anyhow::Error` return `Result<…, Terminal>`, and write `.map_err(|error| Terminal::new(500, error.to_string()))?`"
)]
pub trait HandlerError: Serialize + DeserializeOwned + fmt::Display {
    /// HTTP status and failure code.
    fn code(&self) -> u16 {
        500
    }

    /// Rebuilds a handler's error from its code, message and JSON. Returns `None` if the error has another type.
    fn received(code: u16, message: &str, json: &str) -> Option<Self> {
        let _ = (code, message);
        serde_json::from_slice(json.as_bytes()).ok()
    }

    /// Returns the [`Terminal`] that a derived error passes on.
    #[doc(hidden)]
    fn __terminal(&self) -> Option<&Terminal> {
        None
    }

    /// Whether the type belongs to a library, so that it reads back and no deploy changes it.
    #[doc(hidden)]
    const __IS_FIXED: bool = false;

    /// Decodes the error from the better one of its forms.
    #[doc(hidden)]
    #[must_use]
    fn __decode(stored: StoredError<'_>) -> Option<Self> {
        match stored.exact.filter(|_| !Self::__IS_FIXED) {
            Some(exact) => Self::__from_exact(exact).ok(),
            None => Self::received(stored.code, stored.message, stored.json?),
        }
    }

    /// Decodes an error of unknown type, if it has this type or that of a `transparent` variant.
    #[doc(hidden)]
    #[must_use]
    fn __convert(stored: StoredError<'_>) -> Option<Self> {
        stored.identify()
    }

    /// Returns the form that names the variant, unless the JSON is that form.
    #[doc(hidden)]
    fn __to_exact(&self) -> Option<String> {
        None
    }

    /// Reads the result of `__to_exact`.
    #[doc(hidden)]
    fn __from_exact(exact: &str) -> serde_json::Result<Self> {
        serde_json::from_slice(exact.as_bytes())
    }

    /// Returns whether both errors, and the errors that they wrap, are the same variant.
    #[doc(hidden)]
    fn __has_variant_of(&self, other: &Self) -> bool {
        discriminant(self) == discriminant(other)
    }
}

impl HandlerError for Terminal {
    const __IS_FIXED: bool = true;

    fn code(&self) -> u16 {
        self.code
    }
}

/// A handler's error of unknown type, from an untyped call or an attach. [`CallError::typed`]
/// converts it.
#[derive(Clone, Debug)]
pub struct AnyError {
    /// The value of [`HandlerError::code`].
    pub code: u16,
    /// The error's `Display` text.
    pub message: String,
    /// The error as JSON.
    pub value: serde_json::Value,
    /// The forms that have arrived. `value` rounds integers above 64 bits, and may not name the variant.
    forms: Option<Box<ErrorForms>>,
}

#[derive(Clone, Debug)]
struct ErrorForms {
    json: Option<String>,
    exact: Option<String>,
}

impl AnyError {
    /// Creates an error from its parts, for example for a test.
    #[must_use]
    pub fn new(code: u16, message: impl Into<String>, value: serde_json::Value) -> Self {
        Self { code, message: message.into(), value, forms: None }
    }

    /// Calls `read` with the forms that have arrived, or with `value` if the program has replaced it.
    pub(crate) fn with_stored<T>(&self, read: impl FnOnce(StoredError<'_>) -> T) -> T {
        let empty = StoredError { code: self.code, message: &self.message, json: None, exact: None };
        let forms = self.forms.as_deref();
        let arrived = forms.map(|it| StoredError { json: it.json.as_deref(), exact: it.exact.as_deref(), ..empty });
        match arrived.filter(|arrived| value_of(*arrived).as_ref() == Some(&self.value)) {
            Some(arrived) => read(arrived),
            None => read(StoredError { json: Some(&self.value.to_string()), ..empty }),
        }
    }
}

fn value_of(stored: StoredError<'_>) -> Option<serde_json::Value> {
    serde_json::from_str(stored.json.or(stored.exact)?).ok()
}

/// Compares the public fields.
impl PartialEq for AnyError {
    fn eq(&self, other: &Self) -> bool {
        self.code == other.code && self.message == other.message && self.value == other.value
    }
}

impl Eq for AnyError {}

impl fmt::Display for AnyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for AnyError {}

/// Serializes as the original error.
impl Serialize for AnyError {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.value.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for AnyError {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = serde_json::Value::deserialize(deserializer)?;
        Ok(Self::new(500, value.to_string(), value))
    }
}

impl HandlerError for AnyError {
    const __IS_FIXED: bool = true;

    fn code(&self) -> u16 {
        self.code
    }

    fn received(code: u16, message: &str, json: &str) -> Option<Self> {
        Self::__decode(StoredError { code, message, json: Some(json), exact: None })
    }

    fn __decode(stored: StoredError<'_>) -> Option<Self> {
        let forms = ErrorForms { json: stored.json.map(str::to_owned), exact: stored.exact.map(str::to_owned) };
        Some(Self { forms: Some(Box::new(forms)), ..Self::new(stored.code, stored.message, value_of(stored)?) })
    }

    fn __to_exact(&self) -> Option<String> {
        self.with_stored(|stored| stored.exact.map(str::to_owned))
    }
}

/// The error of handlers that do not return a `Result`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoError {}

impl fmt::Display for NoError {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {}
    }
}

impl std::error::Error for NoError {}

impl HandlerError for NoError {}

#[diagnostic::do_not_recommend]
impl HandlerError for serde_json::Value {
    const __IS_FIXED: bool = true;
}

/// The error of a call. `E` is the callee's own error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallError<E> {
    /// The handler returned this error.
    Domain(E),
    /// The invocation failed without an error of type `E`, for example because it was cancelled or
    /// killed. A [withheld](CallError::is_withheld) result also has this form, and so has the [`Terminal`] variant of a
    /// [derived](macro@crate::HandlerError) error.
    Terminal {
        /// HTTP-like code.
        code: u16,
        /// A human-readable description.
        message: String,
    },
    /// The request is invalid. Nothing was executed.
    Rejected {
        /// HTTP-like code.
        code: u16,
        /// A human-readable description.
        message: String,
    },
    /// A limit is reached. Nothing was executed; retry later.
    Overloaded {
        /// A human-readable description.
        message: String,
        /// When to try again, if known.
        retry_after: Option<Duration>,
    },
    /// The callee waits, directly or through others, for the caller. Nothing was executed.
    Deadlock {
        /// The objects that wait for each other: `Account/a → Account/b → Account/a`.
        cycle: String,
    },
    /// No such service, handler or invocation.
    NotFound {
        /// A description of the missing item.
        message: String,
    },
    /// The response was lost, so the invocation may have run. Retry with the same idempotency key,
    /// or attach to the invocation.
    OutcomeUnknown(Option<InvocationId>),
}

impl<E: HandlerError> CallError<E> {
    /// Converts the failure of an invocation.
    #[must_use]
    pub fn from_failure(failure: &Failure) -> Self {
        let own = StoredError::of(failure).and_then(E::__decode);
        own.map_or_else(|| Self::without_type(failure), Self::returned)
    }

    /// Converts a failure that is no error of the type `E`.
    pub(crate) fn without_type(failure: &Failure) -> Self {
        let Terminal { code, message } = Terminal::of(failure);
        match failure.stable_code() {
            Some(error::INVALID_REQUEST | error::TOO_LARGE) => Self::Rejected { code, message },
            Some(error::OVERLOADED | error::MAILBOX_FULL | error::RATE_LIMITED | error::SHUTTING_DOWN) => {
                Self::Overloaded { message, retry_after: None }
            }
            Some(error::DEADLOCK) => {
                let cycle = message.split_once(DEADLOCK_INTRODUCTION).map_or(&*message, |(_, cycle)| cycle).to_owned();
                Self::Deadlock { cycle }
            }
            Some(error::NOT_FOUND) => Self::NotFound { message },
            Some(error::OUTCOME_UNKNOWN) => Self::OutcomeUnknown(None),
            _ => Self::Terminal { code, message },
        }
    }

    /// Converts an error that a handler has returned. A cancellation has one form, whether the flow had begun or not.
    pub(crate) fn returned(error: E) -> Self {
        match error.__terminal().cloned() {
            Some(Terminal { code, message }) => Self::Terminal { code, message },
            None => Self::Domain(error),
        }
    }

    /// Returns the handler's own error, if this is one.
    pub fn domain(self) -> Option<E> {
        match self {
            Self::Domain(error) => Some(error),
            _ => None,
        }
    }

    /// Returns whether the invocation ran, but this caller may not receive its result. Its effects stand, so a request
    /// with another idempotency key would repeat them.
    pub fn is_withheld(&self) -> bool {
        matches!(self, Self::Terminal { code: 410, message } if message == WITHHELD_MESSAGE)
    }

    /// Returns the stored name of a unique field, if the turn failed because another object has its value.
    pub fn taken_field(&self) -> Option<&str> {
        match self {
            Self::Terminal { code: 409, message } => claim::taken_field(message),
            _ => None,
        }
    }

    /// HTTP-like code.
    pub fn code(&self) -> u16 {
        match self {
            Self::Domain(error) => error.code(),
            Self::Terminal { code, .. } | Self::Rejected { code, .. } => *code,
            Self::Overloaded { .. } => 429,
            Self::Deadlock { .. } => error::DEADLOCK.0,
            Self::NotFound { .. } => 404,
            Self::OutcomeUnknown(_) => 504,
        }
    }
}

impl<E: fmt::Display> fmt::Display for CallError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Domain(error) => error.fmt(f),
            Self::Terminal { message, .. } => f.write_str(message),
            Self::Rejected { code, message } => write!(f, "rejected: {message} [{code}]"),
            Self::Overloaded { message, .. } => write!(f, "overloaded: {message}"),
            Self::Deadlock { cycle } => write!(f, "deadlock: {cycle}"),
            Self::NotFound { message } => write!(f, "not found: {message}"),
            Self::OutcomeUnknown(Some(id)) => write!(f, "the outcome of {id} is unknown"),
            Self::OutcomeUnknown(None) => write!(f, "the outcome is unknown"),
        }
    }
}

impl<E: fmt::Debug + fmt::Display> std::error::Error for CallError<E> {}

/// Errors that `?` converts into a [`Terminal`]. The trait exists to give all other errors a hint from the compiler.
#[diagnostic::on_unimplemented(
    label = "choose a status for this error: `.map_err(|error| Terminal::new(400, error.to_string()))?`"
)]
pub trait IntoTerminal {
    /// Converts the error.
    fn into_terminal(self) -> Terminal;
}

impl<E: IntoTerminal> From<E> for Terminal {
    fn from(error: E) -> Self {
        error.into_terminal()
    }
}

impl<E: HandlerError> IntoTerminal for CallError<E> {
    fn into_terminal(self) -> Terminal {
        match self {
            Self::Terminal { code, message } => Terminal { code, message },
            // The callee's `Display` may add words, which would hide a cancellation.
            Self::Domain(own) => {
                own.__terminal().cloned().unwrap_or_else(|| Terminal::new(own.code(), own.to_string()))
            }
            other => Terminal::new(other.code(), other.to_string()),
        }
    }
}

/// Turns the result of a call into one whose error is a [`Terminal`]:
/// `cx.object::<Ledger>("main").record(1).await.or_terminal()`.
pub trait OrTerminal<T> {
    /// Converts the error into a [`Terminal`].
    ///
    /// # Errors
    /// The call's error.
    fn or_terminal(self) -> Result<T, Terminal>;
}

impl<T, E: HandlerError> OrTerminal<T> for Result<T, CallError<E>> {
    fn or_terminal(self) -> Result<T, Terminal> {
        self.map_err(Terminal::from)
    }
}

/// Separates the callee's own error from all other failures of a call.
///
/// ```text
/// match cx.object::<Account>("a").withdraw(5).await.or_domain()? {
///     Ok(left) => …,
///     Err(BankError::Overdrawn { by }) => …,
/// }
/// ```
pub trait OrDomain<T, E> {
    /// Returns the handler's own result, with its error in the inner `Result`.
    ///
    /// # Errors
    /// Returns a [`Terminal`] if the call failed for any other reason.
    fn or_domain(self) -> Result<Result<T, E>, Terminal>;
}

impl<T, E: HandlerError> OrDomain<T, E> for Result<T, CallError<E>> {
    fn or_domain(self) -> Result<Result<T, E>, Terminal> {
        match self {
            Ok(value) => Ok(Ok(value)),
            Err(CallError::Domain(error)) => Ok(Err(error)),
            Err(other) => Err(other.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum BankError {
        Overdrawn { by: i64 },
    }

    impl fmt::Display for BankError {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            let Self::Overdrawn { by } = self;
            write!(f, "overdrawn by {by}")
        }
    }

    impl HandlerError for BankError {
        fn code(&self) -> u16 {
            422
        }
    }

    #[test]
    fn error_of_an_unknown_type_has_its_code_and_text() {
        let failure = encode_error(&BankError::Overdrawn { by: 5 });
        let any = CallError::<AnyError>::from_failure(&failure);
        assert_eq!((any.code(), any.to_string()), (422, "overdrawn by 5".into()));
        assert_eq!(any.clone().typed::<BankError>(), CallError::Domain(BankError::Overdrawn { by: 5 }));
        let other = any.typed::<NoError>();
        assert_eq!(other, CallError::Terminal { code: 422, message: "overdrawn by 5".into() });
        assert_eq!(encode_error(&CallError::<AnyError>::from_failure(&failure).domain().unwrap()), failure);
    }

    #[derive(Debug, thiserror::Error)]
    #[error("query failed")]
    struct QueryError(#[source] std::io::Error);

    fn query_error() -> QueryError {
        QueryError(std::io::Error::other("reset"))
    }

    #[test]
    fn step_error_constructors_keep_the_causes() {
        let chain = || anyhow::Error::from(query_error());
        let borrowed = chain();
        let errors = [
            StepError::terminal(400, chain()),
            StepError::retryable(chain()),
            StepError::retryable(&borrowed),
            StepError::retry_in(Duration::ZERO, chain()),
            StepError::retry_after(Some("1"), chain()),
            StepError::boxed(Box::new(query_error())),
            StepError::terminal(400, StepError::from(query_error())),
        ];
        for error in errors {
            assert_eq!(error.to_string(), "query failed: reset");
        }
    }

    #[test]
    fn step_error_displays_its_message_once() {
        struct Once(std::cell::Cell<Option<&'static str>>);
        impl fmt::Display for Once {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.0.take().unwrap())
            }
        }
        assert_eq!(StepError::retryable(Once(Some("a, b").into())).to_string(), "a, b");
    }

    #[test]
    fn step_error_of_json_stays_on_one_line() {
        assert_eq!(StepError::terminal(400, serde_json::json!({ "a": 1 })).to_string(), r#"{"a":1}"#);
    }

    #[test]
    fn boxed_error_ends_the_step_only_if_it_is_terminal() {
        let declined = Terminal::new(402, "declined");
        assert_eq!(StepError::boxed(Box::new(declined.clone())).into_final().ok(), Some(declined.failure()));
        assert!(StepError::boxed("reset".into()).into_final().is_err());
    }

    #[test]
    fn or_domain_separates_handler_errors() {
        let overdrawn = || BankError::Overdrawn { by: 1 };
        let own: Result<(), _> = Err(CallError::Domain(overdrawn()));
        assert_eq!(own.or_domain(), Ok(Err(overdrawn())));
        let gone: Result<(), CallError<BankError>> = Err(CallError::Terminal { code: 409, message: "canceled".into() });
        assert_eq!(gone.or_domain(), Err(Terminal::new(409, "canceled")));
    }
}
