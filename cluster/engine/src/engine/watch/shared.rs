//! Lets the subscribers of equal watches share their evaluations. Times are those of the logical clock of watches.

use futures_util::future::{BoxFuture, FutureExt as _, Shared};
use parking_lot::Mutex;

use crate::cluster::Cluster;

/// The evaluations of one watch. They run one at a time.
pub(in crate::engine) struct Evaluations<T>(Mutex<EvaluationState<T>>);

struct EvaluationState<T> {
    latest: Option<Evaluation<T>>,
    /// Whether a new subscriber waits for the next evaluation.
    needs_linear: bool,
}

#[derive(Clone)]
struct Evaluation<T> {
    started: u64,
    is_linear: bool,
    finished: Shared<BoxFuture<'static, Evaluated<T>>>,
}

#[derive(Clone)]
pub(in crate::engine) struct Evaluated<T> {
    pub(in crate::engine) result: T,
    pub(super) started: u64,
    pub(super) received: u64,
}

impl<T> Default for Evaluations<T> {
    fn default() -> Self {
        Self(Mutex::new(EvaluationState { latest: None, needs_linear: false }))
    }
}

impl<T: Clone + Send + Sync + 'static> Evaluations<T> {
    /// Returns an evaluation that started after `time`, once it has finished. `start` receives whether the new
    /// evaluation must be linearizable, and the previous result.
    pub(in crate::engine) async fn after(
        &self,
        cluster: &Cluster,
        time: u64,
        linear: bool,
        start: impl Fn(bool, Option<&T>) -> BoxFuture<'static, T>,
    ) -> Evaluated<T> {
        let serves = |evaluation: &Evaluation<T>| evaluation.started > time && (evaluation.is_linear || !linear);
        loop {
            let evaluation = {
                let mut state = self.0.lock();
                state.needs_linear |= linear && !state.latest.as_ref().is_some_and(serves);
                match &state.latest {
                    Some(latest) if serves(latest) || latest.finished.peek().is_none() => latest.clone(),
                    _ => {
                        let is_linear = std::mem::take(&mut state.needs_linear);
                        let previous = state.latest.as_ref().and_then(|latest| latest.finished.peek());
                        let started = cluster.watched().tick();
                        let cluster = cluster.clone();
                        let finished = start(is_linear, previous.map(|previous| &previous.result))
                            .map(move |result| Evaluated { result, started, received: cluster.watched().tick() });
                        let next = Evaluation { started, is_linear, finished: finished.boxed().shared() };
                        state.latest.insert(next).clone()
                    }
                }
            };
            let is_wanted = serves(&evaluation);
            let evaluated = evaluation.finished.await;
            if is_wanted {
                return evaluated;
            }
        }
    }
}
