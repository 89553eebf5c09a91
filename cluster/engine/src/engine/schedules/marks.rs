//! Relates schedules to the code of this node: the stored names of their targets, and the marks that outlast a deploy.

use abide_host::argument::NewArgument;
use abide_model::command::ScheduleDefinition;
use abide_model::hold::CodeSite;
use abide_model::table::ScheduleRow;
use abide_model::transaction;
use abide_schedule::Spec;
use bytes::Bytes;

use super::Schedules;
use crate::cluster::CodeName;

impl Schedules {
    /// Records that this node's program declares a schedule.
    pub(super) fn note_declaration(&self, name: &str) {
        self.router.cluster().own_names().add(CodeName::Schedule(name));
    }

    /// Replaces the later names of a renamed target with the stored ones, which every build knows.
    pub(super) fn use_stored_names(&self, service: &mut String, handler: &mut String, input: &mut Bytes) {
        if !transaction::is_target(service, handler) {
            return self.rename(service, handler);
        }
        // The check of the schedule reports a malformed argument.
        let Ok(given) = transaction::parse(input) else { return };
        let mut stored = given.clone();
        stored.iter_mut().for_each(|part| self.rename(&mut part.service, &mut part.handler));
        if stored != given
            && let Ok(renamed) = transaction::encode(&stored)
        {
            *input = renamed;
        }
    }

    fn rename(&self, service: &mut String, handler: &mut String) {
        if let Ok((code, index)) = self.registry.handler(service, handler) {
            service.clone_from(&code.descriptor().name);
            handler.clone_from(&code.descriptor().handlers[index].name);
        }
    }

    /// Sets the marks of a definition that replaces `stored`.
    pub(super) async fn marked(
        &self,
        mut definition: ScheduleDefinition,
        stored: Option<&ScheduleRow>,
    ) -> ScheduleDefinition {
        let ScheduleDefinition { name, service, handler, key, input, .. } = &definition;
        let was_readable = stored.and_then(|row| row.definition.as_ref()).is_some_and(|known| {
            known.input_was_readable && known.service == *service && known.handler == *handler && known.input == *input
        });
        let is_readable = match self.registry.handler(service, handler) {
            Ok((code, index)) if !was_readable => {
                let site = CodeSite { service, handler, key: key.as_deref().unwrap_or_default(), invocation: None };
                let argument = NewArgument { service: &code, handler: index, site, input };
                argument.is_readable(self.router.host().containment()).await
            }
            _ => was_readable,
        };
        definition.declared = self.router.cluster().own_names().contains(CodeName::Schedule(name));
        definition.input_was_readable = is_readable;
        definition
    }

    /// Returns the stored definition with other marks, if they have changed. Storing it keeps the due time.
    pub(super) async fn remarked(&self, row: &ScheduleRow) -> Option<ScheduleDefinition> {
        let known = row.definition.as_ref()?;
        // A put would repeat the only run of a one-time schedule that fires meanwhile.
        let repeats = matches!(known.spec.parse(), Ok(Spec::Cron(_) | Spec::Every(_))) && (row.paused || row.due != 0);
        let marked = self.marked(known.clone(), Some(row)).await;
        (repeats && marked != *known).then_some(ScheduleDefinition { create_only: false, ..marked })
    }
}
