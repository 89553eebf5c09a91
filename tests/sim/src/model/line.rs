//! Sent transactions that wait for an earlier one on the same objects.

use abide_model::command::Target;
use abide_model::id::InvocationId;
use abide_model::transaction::PartAddress;

use super::{ModelStatus, PartitionModel};

const QUEUED_MEMBERS_MAX: usize = 16;

#[derive(Debug)]
pub(super) struct LineMember {
    id: InvocationId,
    target: Target,
    is_parked: bool,
}

impl LineMember {
    fn shares_line(&self, other: &Target) -> bool {
        let object = |part: &PartAddress| part.target().object();
        self.target.object() == other.object()
            && self.target.class() == other.class()
            && self.target.later_parts().iter().map(object).eq(other.later_parts().iter().map(object))
    }
}

impl PartitionModel {
    fn is_ordered(&self, id: InvocationId) -> bool {
        self.is_sent(id) && self.invocations[&id].target.part.as_ref().is_some_and(|link| link.is_first())
    }

    pub(super) fn join_line(&mut self, id: InvocationId) {
        if self.is_ordered(id) && self.lines.iter().all(|member| member.id != id) {
            self.lines.push(LineMember { id, target: self.invocations[&id].target.clone(), is_parked: false });
        }
    }

    pub(super) fn must_wait_in_line(&self, id: InvocationId) -> bool {
        let oldest = self.lines.iter().find(|member| member.shares_line(&self.invocations[&id].target));
        self.is_ordered(id) && oldest.is_some_and(|oldest| oldest.id != id)
    }

    pub(super) fn park(&mut self, id: InvocationId) {
        self.counts.count("parked transactions");
        self.join_line(id);
        self.lines.iter_mut().filter(|member| member.id == id).for_each(|member| member.is_parked = true);
        self.drop_timers(id);
        self.set(id, ModelStatus::Queued);
        self.invocations.entry(id).and_modify(|inv| inv.seq = None);
        self.leave(id, &self.invocations[&id].clone());
    }

    pub(super) fn leave_line(&mut self, id: InvocationId) {
        let Some(place) = self.lines.iter().position(|member| member.id == id) else { return };
        let target = self.lines.remove(place).target;
        if self.lines[..place].iter().any(|member| member.shares_line(&target)) {
            return;
        }
        let next = self.lines.iter_mut().filter(|member| member.shares_line(&target)).take(QUEUED_MEMBERS_MAX);
        let parked: Vec<_> =
            next.filter_map(|member| std::mem::take(&mut member.is_parked).then_some(member.id)).collect();
        for id in parked {
            self.retry(id);
        }
    }
}
