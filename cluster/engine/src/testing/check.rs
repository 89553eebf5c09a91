//! Runs the check before a deploy against a world.

use super::deploys::Release;
use super::{World, WorldBuilder};
use crate::check::{CheckReport, NewBuild, check_engine, export_index};

impl World {
    /// Checks the code of `builder` against this world's data and unfinished work, as `--check` does for a single
    /// node. It runs no step and changes nothing.
    ///
    /// # Panics
    /// Panics if two bound types have the same name.
    pub async fn check(&self, builder: WorldBuilder) -> CheckReport {
        let Release { registry, schedules } = builder.into();
        let schedules = Some(schedules.into_iter().map(|it| it.name).collect());
        let build = NewBuild { schedules, ..NewBuild::of(registry) };
        loop {
            self.settle().await;
            let incarnation = self.inner.shared.incarnation();
            let engine = self.inner.shared.engine().expect("a settled world has a node");
            let mut index = export_index(&engine);
            // A world does not record its node as a member.
            index.nodes = Some(1);
            match check_engine(&engine, &index, &build).await {
                Ok(report) => return report,
                // The node crashed meanwhile.
                Err(_) if self.inner.shared.incarnation() != incarnation => {}
                Err(error) => panic!("{error}"),
            }
        }
    }
}
