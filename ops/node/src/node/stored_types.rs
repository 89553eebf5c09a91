//! Keeps a build from serving until the cluster has accepted its stored types.
//!
//! The start waits for that decision while the cluster answers. Without a quorum it continues, because the missing nodes
//! may start only after this one. The handlers then stay held, and a later refusal ends the process.

use std::path::Path;

use abide_engine::check::admission::{Admission, IncompatibleTypes};
use abide_engine::engine::Engine;
use abide_engine::shutdown::Stop;
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::drivers::exit_fatally;

/// Delays the tasks that would read or change stored data for a build that may still be refused.
pub(super) struct Admitted(watch::Receiver<bool>);

impl Admitted {
    /// Runs `task` once the build is admitted. Drops it if the node stops first.
    pub(super) fn before<F: Future<Output = ()>>(&self, task: F) -> impl Future<Output = ()> + use<F> {
        let mut admitted = self.0.clone();
        async move {
            let is_admitted = admitted.wait_for(|is_admitted| *is_admitted).await.is_ok();
            if is_admitted {
                task.await;
            }
        }
    }
}

/// Blocks until the build is admitted or refused, or the cluster turns out to be unavailable.
pub(super) fn admit(engine: &Engine, data: &Path, runtime: &Handle, stop: Stop) -> Result<Admitted, IncompatibleTypes> {
    let admission = Admission::new(engine);
    let is_decided = match runtime.block_on(admission.try_decide()) {
        Ok(Ok(())) => true,
        // Another node would send the same data again.
        Ok(Err(refusal)) if engine.cluster().is_alone() => return Err(refusal.with_folder(data)),
        Ok(Err(refusal)) => return Err(refusal),
        Err(error) => {
            tracing::info!(%error, "handlers wait until this node has compared its stored types with the cluster's");
            false
        }
    };
    let (sender, receiver) = watch::channel(is_decided);
    let finish = async move {
        if !is_decided && let Err(refusal) = admission.decide().await {
            exit_fatally(&refusal.to_string());
        }
        sender.send_replace(true);
        admission.record().await;
    };
    runtime.spawn(async move {
        tokio::select! {
            () = stop.requested() => {}
            () = finish => {}
        }
    });
    Ok(Admitted(receiver))
}
