//! Installs a version of the firmware in waves. All handlers are turns, so a pause never waits for a wave.

use std::collections::BTreeSet;

use abide::prelude::*;

use crate::device::{Command, Device};
use crate::error::{FleetError, check_text, require};

/// Time in which the devices of a wave must confirm. A real fleet would take minutes or hours.
pub(crate) const WAVE_TIME: Duration = Duration::from_secs(5);
/// Devices of one rollout. Each turn loads their ids, so a larger fleet would keep them in an `abide::Map`.
const DEVICES_MAX: usize = 1_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Plan {
    pub(crate) devices: Vec<String>,
    pub(crate) wave_size: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Phase {
    #[default]
    New,
    Running,
    Paused,
    Done,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    pub(crate) phase: Phase,
    pub(crate) waiting: usize,
    pub(crate) unconfirmed: BTreeSet<String>,
}

/// The key is the version.
#[object]
pub(crate) struct Rollout {
    phase: Phase,
    wave_size: usize,
    /// The devices of later waves.
    waiting: Vec<String>,
    /// The devices of the current wave that have not installed the version.
    unconfirmed: BTreeSet<String>,
}

#[handlers]
impl Rollout {
    fn start(&mut self, cx: &mut Turn, plan: Plan) -> Result<(), FleetError> {
        require(self.phase == Phase::New, "this version has a rollout already")?;
        require(plan.wave_size > 0, "a wave needs at least one device")?;
        require(plan.devices.len() <= DEVICES_MAX, &format!("a rollout has at most {DEVICES_MAX} devices"))?;
        check_text(cx.key())?;
        for id in &plan.devices {
            check_text(id)?;
        }
        self.wave_size = plan.wave_size;
        self.waiting = plan.devices;
        self.start_wave(cx);
        Ok(())
    }

    #[handler(private)]
    fn confirm(&mut self, _cx: &mut Turn, device: String) {
        self.unconfirmed.remove(&device);
    }

    // ANCHOR: waves
    #[handler(private)]
    fn end_wave(&mut self, cx: &mut Turn) {
        if self.unconfirmed.is_empty() {
            self.start_wave(cx);
        } else {
            self.phase = Phase::Paused;
        }
    }

    fn pause(&mut self, cx: &mut Turn) -> Result<(), FleetError> {
        require(self.phase == Phase::Running, "the rollout is not running")?;
        self.phase = Phase::Paused;
        cx.cancel_timer::<Rollout>(cx.key(), "wave");
        Ok(())
    }
    // ANCHOR_END: waves

    /// Starts the next wave. Unconfirmed devices keep their command, and install the version when they return.
    fn resume(&mut self, cx: &mut Turn) -> Result<(), FleetError> {
        require(self.phase == Phase::Paused, "the rollout is not paused")?;
        self.start_wave(cx);
        Ok(())
    }

    fn progress(&self, _cx: &Read) -> Progress {
        Progress { phase: self.phase, waiting: self.waiting.len(), unconfirmed: self.unconfirmed.clone() }
    }
}

impl Rollout {
    fn start_wave(&mut self, cx: &Turn) {
        let size = self.wave_size.min(self.waiting.len());
        self.unconfirmed = self.waiting.drain(..size).collect();
        if self.unconfirmed.is_empty() {
            self.phase = Phase::Done;
            return;
        }
        self.phase = Phase::Running;
        for id in &self.unconfirmed {
            cx.object::<Device>(id).command(Command::Install(cx.key().to_owned())).send();
        }
        cx.object::<Rollout>(cx.key()).end_wave().set_timer("wave", WAVE_TIME);
    }
}
