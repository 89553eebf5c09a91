//! Records the declarations, reads and changes of variables.

use quote::ToTokens as _;
use syn::visit::{self, Visit};
use syn::{Expr, FnArg, Local, Pat, PatIdent, Signature, Type, UnOp};

use super::{Change, ChangeKind, Outcome, Walker};
use crate::guards::values::{Branch, Place, Read, Role, Sink, Target, Variable};
use crate::signature;

impl Walker {
    pub(super) fn declare_parameters(&mut self, signature: &Signature) {
        for input in &signature.inputs {
            let FnArg::Typed(parameter) = input else {
                self.add_variable("self".to_owned(), Role::Object, 0);
                continue;
            };
            let role = match &*parameter.ty {
                Type::Reference(_) if signature::context(&parameter.ty).is_some() => Some(Role::Context),
                Type::Reference(reference) if reference.mutability.is_some() => Some(Role::Borrowed),
                _ => None,
            };
            self.declare(&parameter.pat, role);
        }
    }

    /// Declares the variables of `pattern`. Without a `role`, their `mut` decides.
    pub(super) fn declare(&mut self, pattern: &Pat, role: Option<Role>) {
        let number = self.next_number();
        self.declare_as(pattern, role, number);
    }

    fn declare_as(&mut self, pattern: &Pat, role: Option<Role>, number: usize) {
        let mut bindings = Bindings(Vec::new());
        bindings.visit_pat(pattern);
        for binding in bindings.0 {
            let by_keyword = if binding.mutability.is_some() { Role::Mutable } else { Role::Immutable };
            self.add_variable(binding.ident.to_string(), role.unwrap_or(by_keyword), number);
        }
    }

    fn add_variable(&mut self, name: String, role: Role, pattern: usize) {
        let position = self.here();
        self.visible.push(self.survey.values.variables.len());
        self.survey.values.variables.push(Variable { name, role, owner: None, pattern, position });
    }

    pub(super) fn bind(&mut self, local: &Local) {
        let number = self.next_number();
        let (mut role, mut owner) = (None, None);
        if let Some(init) = &local.init {
            let is_dropped = matches!(local.pat, Pat::Wild(_));
            self.walk(&init.expr, Target::to(if is_dropped { Sink::Code } else { Sink::Pattern(number) }));
            owner = self.lend(&init.expr);
            if let Some((_, otherwise)) = &init.diverge {
                let branch = Branch { choice: number, arm: 0 };
                self.in_branch(branch, |walker| walker.visit_expr(otherwise));
            }
            role = self.role_by_value(&init.expr).filter(|_| matches!(local.pat, Pat::Ident(_) | Pat::Type(_)));
        }
        let first = self.survey.values.variables.len();
        self.declare_as(&local.pat, role, number);
        self.set_owner(first, owner.as_ref());
    }

    fn role_by_value(&self, value: &Expr) -> Option<Role> {
        match (value, self.role_of(value)) {
            (_, role @ Some(Role::Object | Role::Context)) => role,
            (Expr::Reference(reference), _) if reference.mutability.is_some() => {
                self.place(&reference.expr).map(|_| Role::Borrowed)
            }
            (Expr::Reference(_), role @ Some(Role::Cell)) => role,
            _ => is_new_cell(value).then_some(Role::Cell),
        }
    }

    /// Returns the role of the variable that `expression` is, or refers to as a whole.
    pub(super) fn role_of(&self, expression: &Expr) -> Option<Role> {
        match expression {
            Expr::Reference(reference) => self.role_of(&reference.expr),
            Expr::Paren(inner) => self.role_of(&inner.expr),
            _ => {
                let whole = self.place(expression).filter(|place| place.fields.is_empty())?;
                Some(self.survey.values.variables[whole.variable].role)
            }
        }
    }

    pub(super) fn variable(&self, name: &str) -> Option<Place> {
        let variable = *self.visible.iter().rfind(|&&index| self.survey.values.variables[index].name == name)?;
        Some(Place { variable, fields: Vec::new() })
    }

    /// Returns the place that `expression` names through fields and dereferences.
    pub(super) fn place(&self, expression: &Expr) -> Option<Place> {
        match expression {
            Expr::Path(path) => self.variable(&path.path.get_ident()?.to_string()),
            Expr::Field(field) => {
                let mut place = self.place(&field.base)?;
                place.fields.push(field.member.to_token_stream().to_string());
                Some(place)
            }
            Expr::Unary(unary) if matches!(unary.op, UnOp::Deref(_)) => self.place(&unary.expr),
            Expr::Paren(inner) => self.place(&inner.expr),
            Expr::Group(inner) => self.place(&inner.expr),
            _ => None,
        }
    }

    /// Like [`Self::place`], but an element stands for its whole collection.
    pub(super) fn changed_place(&self, expression: &Expr) -> Option<Place> {
        self.place(expression).or_else(|| match expression {
            Expr::Index(element) => self.changed_place(&element.expr),
            Expr::Field(field) => self.changed_place(&field.base),
            _ => None,
        })
    }

    pub(super) fn read(&mut self, place: Place) {
        let position = self.here();
        self.survey.values.reads.push(Read { place, is_loan: false, position, target: self.target });
    }

    pub(super) fn change(&mut self, changed: &Expr, kind: ChangeKind, outcome: Outcome) {
        if let Some(place) = self.changed_place(changed) {
            let position = self.here();
            let is_indexed = self.place(changed).is_none();
            let tokens = changed.to_token_stream();
            self.survey.changes.push(Change { kind, place, is_indexed, outcome, callee: None, position, tokens });
        }
    }

    /// Returns the target of a value that is stored in `container`, if that is a variable of the method.
    pub(super) fn stored_in(&self, container: &Expr) -> Option<Target> {
        let variable = &self.survey.values.variables[self.place(container)?.variable];
        matches!(variable.role, Role::Mutable | Role::Immutable).then_some(Target::to(Sink::Pattern(variable.pattern)))
    }

    pub(super) fn assign(&mut self, left: &Expr, right: &Expr) {
        self.walk(right, self.stored_in(left).unwrap_or(Target::CODE));
        self.overwrite(left);
    }

    fn overwrite(&mut self, left: &Expr) {
        if let Expr::Tuple(tuple) = left {
            return tuple.elems.iter().for_each(|element| self.overwrite(element));
        }
        if self.place(left).is_none() {
            self.walk(left, Target::CODE);
        }
        self.change(left, ChangeKind::Assignment, Outcome::Dropped);
    }
}

/// Returns whether `value` creates a cell or an atomic, perhaps inside an `Rc` or an `Arc`.
fn is_new_cell(value: &Expr) -> bool {
    let Expr::Call(call) = value else { return false };
    let Expr::Path(function) = &*call.func else { return false };
    let Some(owner) = function.path.segments.iter().nth_back(1) else { return false };
    match owner.ident.to_string().as_str() {
        "Rc" | "Arc" => call.args.first().is_some_and(is_new_cell),
        name => matches!(name, "Cell" | "RefCell") || name.starts_with("Atomic"),
    }
}

struct Bindings<'a>(Vec<&'a PatIdent>);

impl<'a> Visit<'a> for Bindings<'a> {
    fn visit_pat_ident(&mut self, binding: &'a PatIdent) {
        self.0.push(binding);
        visit::visit_pat_ident(self, binding);
    }
}
