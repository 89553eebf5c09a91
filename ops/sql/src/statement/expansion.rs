//! Bounds the copies that DataFusion makes while it turns a statement into a plan.
//!
//! The planner replaces each alias, column number and window name with its expression, and repeats expressions in
//! grouping sets.
//!
//! The copies may have 131,072 terms. Among the tuples in comparisons and `IN`, only the widest counts towards the
//! product of columns. An array type cannot have a size.

use std::collections::HashMap;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, GroupByExpr, Ident, OrderByExpr, Query, Select, SelectItem, Statement, Visit as _, Visitor,
};

use super::limit;
use crate::SqlError;

/// Maximum bytes of text that all copies add to a statement.
const COPIED_BYTES_MAX: usize = 1 << 20;
/// Maximum grouping sets of one `GROUP BY`. A `CUBE` of eight expressions has as many.
const GROUPING_SETS_MAX: usize = 256;
/// Maximum product of the columns in all tuples and structs. Each can contain the previous one, so their types can
/// multiply.
const NESTED_FIELDS_MAX: usize = 1 << 16;

pub(super) fn check(statement: &Statement) -> ControlFlow<SqlError> {
    let mut definitions = Definitions::default();
    statement.visit(&mut definitions)?;
    statement.visit(&mut StructCheck { scope: StructScope::default(), outer: Vec::new(), product: 1, compared: 1 })?;
    statement.visit(&mut CopyCheck { definitions, bytes: 0, repeats: Vec::new() })
}

/// The lengths of the texts that a statement can refer to, in bytes. Scopes are ignored, so the longest text of a name
/// counts.
#[derive(Default)]
struct Definitions {
    aliases: HashMap<String, usize>,
    /// By position in a select list.
    columns: Vec<usize>,
    /// The sum of one `WINDOW` clause, because its windows can extend each other.
    windows: usize,
}

impl Visitor for Definitions {
    type Break = SqlError;

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<SqlError> {
        let windows: usize = select.named_window.iter().map(|window| window.to_string().len()).sum();
        self.windows = self.windows.max(windows);
        self.columns.resize(self.columns.len().max(select.projection.len()), 0);
        for (item, longest) in select.projection.iter().zip(&mut self.columns) {
            let text = item.to_string();
            let bytes = text.len() + text.matches(" OVER ").count() * windows;
            *longest = bytes.max(*longest);
            if let SelectItem::ExprWithAlias { alias, .. } = item {
                let longest = self.aliases.entry(alias.value.to_lowercase()).or_default();
                *longest = bytes.max(*longest);
            }
        }
        ControlFlow::Continue(())
    }
}

struct CopyCheck {
    definitions: Definitions,
    bytes: usize,
    /// The number of grouping sets of each open `GROUP BY`.
    repeats: Vec<usize>,
}

impl CopyCheck {
    fn add(&mut self, bytes: usize) -> ControlFlow<SqlError> {
        let copied = self.repeats.iter().copied().fold(bytes, usize::saturating_mul);
        self.bytes = self.bytes.saturating_add(copied);
        limit(self.bytes, COPIED_BYTES_MAX, "bytes of aliases, windows and grouping sets when they are written out")
    }

    fn alias_bytes(&self, name: &Ident) -> usize {
        self.definitions.aliases.get(&name.value.to_lowercase()).copied().unwrap_or_default()
    }

    /// Counts the expression that a column number in `GROUP BY` or `ORDER BY` stands for.
    fn add_position(&mut self, expr: &Expr) -> ControlFlow<SqlError> {
        let Expr::Value(value) = expr else { return ControlFlow::Continue(()) };
        let index = value.to_string().parse::<usize>().ok().and_then(|position| position.checked_sub(1));
        self.add(index.and_then(|index| self.definitions.columns.get(index)).copied().unwrap_or_default())
    }
}

impl Visitor for CopyCheck {
    type Break = SqlError;

    fn pre_visit_group_by(&mut self, group_by: &GroupByExpr) -> ControlFlow<SqlError> {
        let exprs = match group_by {
            GroupByExpr::Expressions(exprs, _) => exprs.as_slice(),
            GroupByExpr::All(_) => &[],
        };
        let sets = exprs.iter().map(grouping_sets).fold(1, usize::saturating_mul);
        limit(sets, GROUPING_SETS_MAX, "grouping sets in one GROUP BY")?;
        self.repeats.push(sets);
        exprs.iter().try_for_each(|expr| self.add_position(expr))?;
        self.add(group_by.to_string().len())
    }

    fn post_visit_group_by(&mut self, _: &GroupByExpr) -> ControlFlow<SqlError> {
        self.repeats.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_order_by_expr(&mut self, order: &OrderByExpr) -> ControlFlow<SqlError> {
        self.add_position(&order.expr)
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<SqlError> {
        self.add(select.named_window.len().saturating_sub(1) * self.definitions.windows)
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<SqlError> {
        match expr {
            Expr::Identifier(name) => self.add(self.alias_bytes(name)),
            Expr::Function(call) if call.over.is_some() => self.add(self.definitions.windows),
            _ => ControlFlow::Continue(()),
        }
    }
}

fn grouping_sets(expr: &Expr) -> usize {
    match expr {
        Expr::Cube(items) => items.iter().fold(1_usize, |sets, _| sets.saturating_mul(2)),
        Expr::Rollup(items) => items.len() + 1,
        Expr::GroupingSets(sets) => sets.len().max(1),
        _ => 1,
    }
}

struct StructCheck {
    scope: StructScope,
    /// The scopes of the enclosing queries.
    outer: Vec<StructScope>,
    product: usize,
    /// The most columns of a compared tuple. A comparison yields a boolean, so no other struct can contain its
    /// operands.
    compared: usize,
}

/// The open expressions of one query.
#[derive(Default)]
struct StructScope {
    /// The number of open tuples and structs.
    depth: usize,
    /// The columns that the outermost open one uses.
    columns: usize,
    /// The number of open comparisons.
    comparisons: usize,
}

impl Visitor for StructCheck {
    type Break = SqlError;

    fn pre_visit_query(&mut self, _: &Query) -> ControlFlow<SqlError> {
        self.outer.push(std::mem::take(&mut self.scope));
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &Query) -> ControlFlow<SqlError> {
        self.scope = self.outer.pop().unwrap_or_default();
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<SqlError> {
        let scope = &mut self.scope;
        scope.depth += usize::from(builds_struct(expr));
        scope.comparisons += usize::from(is_comparison(expr));
        let is_column = matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_) | Expr::Subquery(_));
        scope.columns += usize::from(is_column && scope.depth > 0);
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &Expr) -> ControlFlow<SqlError> {
        let scope = &mut self.scope;
        scope.depth -= usize::from(builds_struct(expr));
        scope.comparisons -= usize::from(is_comparison(expr));
        if scope.depth == 0 {
            let columns = std::mem::take(&mut scope.columns).max(1);
            if scope.comparisons > 0 {
                self.compared = self.compared.max(columns);
            } else {
                self.product = self.product.saturating_mul(columns);
            }
        }
        let fields = self.product.saturating_mul(self.compared);
        limit(fields, NESTED_FIELDS_MAX, "combinations of the columns in its tuples and structs")
    }
}

fn is_comparison(expr: &Expr) -> bool {
    use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq, Spaceship};
    matches!(
        expr,
        Expr::BinaryOp { op: Eq | NotEq | Lt | LtEq | Gt | GtEq | Spaceship, .. }
            | Expr::InList { .. }
            | Expr::InSubquery { .. }
            | Expr::Between { .. }
            | Expr::IsDistinctFrom(..)
            | Expr::IsNotDistinctFrom(..)
    )
}

fn builds_struct(expr: &Expr) -> bool {
    match expr {
        Expr::Tuple(_) | Expr::Struct { .. } | Expr::Dictionary(_) => true,
        Expr::Function(call) => {
            let name = call.name.0.last().and_then(|part| part.as_ident()).map(|name| name.value.to_lowercase());
            matches!(name.as_deref(), Some("struct" | "named_struct" | "row"))
        }
        _ => false,
    }
}
