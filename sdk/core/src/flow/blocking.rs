//! A step whose action may block its thread.

use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Flow, Step};
use crate::attempt::blocking;
use crate::error::{SendableStepError, StepError};

type BlockingAction<T> = LocalBoxFuture<'static, Result<T, StepError>>;

impl Flow {
    /// A durable step for a blocking client or a long computation. It has the options, retries and journal entry of
    /// [`Flow::run`], so a deploy may replace one with the other.
    ///
    /// ```
    /// # use abide_sdk::{Flow, Terminal};
    /// async fn load(cx: &Flow, path: String) -> Result<String, Terminal> {
    ///     cx.run_blocking("load", move || Ok(std::fs::read_to_string(path)?)).await
    /// }
    /// ```
    ///
    /// `action` gets its own thread, as with Tokio's `spawn_blocking`, and may take as long as it needs. If it ends the
    /// process, the node names and quarantines its invocation. A node runs up to 64 actions of each handler at once,
    /// and further ones wait.
    ///
    /// Rust cannot stop a thread. If a timeout or a cancellation gives up on the step, it returns its permits, but an
    /// action that has started runs to its end. Give blocking clients a timeout of their own.
    ///
    /// The `World` of a test stands still while `action` runs, and gives it no Tokio runtime or task to wait for.
    pub fn run_blocking<F, T>(
        &self,
        name: &str,
        action: F,
    ) -> Step<impl FnOnce() -> BlockingAction<T> + use<F, T>, BlockingAction<T>, T>
    where
        F: FnOnce() -> Result<T, StepError> + Send + 'static,
        T: Serialize + DeserializeOwned + Send + 'static,
    {
        self.run(name, || on_own_thread(action).boxed_local())
    }
}

async fn on_own_thread<T: Send + 'static>(
    action: impl FnOnce() -> Result<T, StepError> + Send + 'static,
) -> Result<T, StepError> {
    let result = blocking::run(|| action().map_err(SendableStepError::new)).await;
    result.ok_or("cannot start a thread")?.map_err(SendableStepError::restore)
}
