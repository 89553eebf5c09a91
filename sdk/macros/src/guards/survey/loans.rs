//! Finds the variables that borrow another one mutably, such as `order` in `for order in &mut orders`.

use syn::{Expr, Pat};

use super::{Walker, is_listed};
use crate::guards::values::{Place, Role};

/// Methods that return mutable references into their receiver.
const LENDERS: &[&str] = &["as_mut", "first_mut", "get_mut", "iter_mut", "last_mut", "values_mut"];

/// Methods that pass on those references, and add no value that a call could consume.
const FORWARDERS: &[&str] =
    &["enumerate", "expect", "filter", "find", "ok_or", "ok_or_else", "rev", "skip", "take", "unwrap"];

impl Walker {
    /// Returns the owner of the mutable references in `value`, which has just been visited.
    pub(super) fn lend(&mut self, value: &Expr) -> Option<Place> {
        let lender = self.lender(value)?;
        let values = &mut self.survey.values;
        if let Some(read) = values.reads.iter_mut().rfind(|read| read.place.overlaps(&lender)) {
            read.is_loan = true;
        }
        Some(values.variables[lender.variable].owner.clone().unwrap_or(lender))
    }

    fn lender(&self, value: &Expr) -> Option<Place> {
        match value {
            Expr::Reference(reference) if reference.mutability.is_some() => self.changed_place(&reference.expr),
            Expr::MethodCall(call) if is_listed(&call.method, LENDERS) => self.changed_place(&call.receiver),
            Expr::MethodCall(call) if is_listed(&call.method, FORWARDERS) && self.place(&call.receiver).is_none() => {
                self.lender(&call.receiver)
            }
            Expr::Try(tried) => self.lender(&tried.expr),
            Expr::Path(_) if self.role_of(value) == Some(Role::Borrowed) => self.place(value),
            _ => None,
        }
    }

    pub(super) fn declare_borrowers(&mut self, pattern: &Pat, owner: Option<&Place>) {
        let first = self.survey.values.variables.len();
        self.declare(pattern, None);
        self.set_owner(first, owner);
    }

    /// Gives `owner` to the variables from the index `first` on. One with `mut` may be a copy or a guard.
    pub(super) fn set_owner(&mut self, first: usize, owner: Option<&Place>) {
        for variable in &mut self.survey.values.variables[first..] {
            if matches!(variable.role, Role::Immutable | Role::Borrowed) {
                variable.owner = owner.cloned();
            }
        }
    }
}
