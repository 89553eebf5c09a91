//! Relays the commands of draining attempts to the leader of their partition, and renews their leases (decision 0043).

use std::sync::Arc;
use std::time::Duration;

use abide_model::command::{Body, Command};
use abide_model::effect::Answer;
use abide_model::handover::{LEASE_MS, Relay};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::route::RequestRouter;
use crate::driver::DrainingCommands;

const RENEWAL_INTERVAL: Duration = Duration::from_millis(LEASE_MS / 5);
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Maximum relays of a node in flight. The requests of clients share their queues.
const IN_FLIGHT_MAX: usize = 512;

/// Lets the drivers drain attempts after a handover, unless the node can have no peers.
pub(super) fn connect(router: &RequestRouter) {
    if router.peers().is_none() {
        return;
    }
    // The drivers end with the last router, so they must not own one.
    let weak = router.downgrade();
    let in_flight = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
    router.driver().set_relayer(Box::new(move |draining| {
        if let Some(router) = weak.upgrade()
            && let Some(peers) = router.peers()
        {
            peers.runtime.spawn(run(router.clone(), draining, Arc::clone(&in_flight)));
        }
    }));
}

/// Sends one command at a time, until the leader or the driver has ended the attempt.
async fn run(router: RequestRouter, draining: DrainingCommands, in_flight: Arc<Semaphore>) {
    let DrainingCommands { partition, attempt, mut commands } = draining;
    let mut sequence = 0;
    loop {
        let command = match timeout(RENEWAL_INTERVAL, commands.recv()).await {
            Ok(Some(body)) => Some(Box::new(Command::new(body))),
            Ok(None) => return,
            Err(_) => None,
        };
        let relay = Relay { attempt: attempt.clone(), sequence, command };
        sequence += u32::from(relay.command.is_some());
        loop {
            let permit = in_flight.acquire().await;
            match router.route_control(partition, Body::Relay(Box::new(relay.clone()))).await {
                Ok(Answer::Appended) => break,
                Ok(_) => return,
                Err(_) if commands.is_closed() => return,
                Err(_) => drop(permit),
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}
