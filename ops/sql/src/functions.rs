//! Selects the functions of queries, and holds them to the budget.

mod bounded;
mod json;
mod patterns;
mod windows;

use std::sync::Arc;

use datafusion::common::{DFSchema, Result};
use datafusion::execution::SessionStateDefaults;
use datafusion::functions::{core, encoding, regex, string, unicode};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr, RawWindowExpr};
use datafusion::logical_expr::{Expr, Operator, ScalarUDF, binary_expr};
use datafusion::sql::sqlparser::ast::BinaryOperator;

use self::bounded::bounded;
use self::patterns::CountedPatterns;
use crate::budget::{QueryBudget, SharedBudget};

/// Functions whose time or memory can far exceed the size of their arguments.
const REMOVED: [&str; 5] = ["arrow_cast", "arrow_try_cast", "levenshtein", "regexp_match", "regexp_replace"];

pub(crate) fn scalar(budget: &Arc<QueryBudget>) -> Vec<Arc<ScalarUDF>> {
    let others = vec![core::overlay(), datafusion::functions::datetime::to_char(), Arc::new(json::json_get())];
    let textual =
        [string::functions(), unicode::functions(), encoding::functions(), regex::functions(), others].concat();
    let mut functions = SessionStateDefaults::default_scalar_functions();
    functions.retain(|function| textual.iter().all(|other| other.name() != function.name()));
    functions.extend(textual.into_iter().map(|function| Arc::new(bounded(Some(function), budget))));
    functions.retain(|function| !REMOVED.contains(&function.name()));
    functions
}

pub(crate) fn planners(budget: &Arc<QueryBudget>) -> Vec<Arc<dyn ExprPlanner>> {
    let mut planners = SessionStateDefaults::default_expr_planners();
    planners.insert(0, Arc::new(BoundedOperators(Arc::clone(budget))));
    planners
}

/// Makes each evaluation of `expr` check the budget.
pub(crate) fn checkpoint(expr: Expr, budget: &Arc<QueryBudget>) -> Expr {
    bounded(None, budget).call(vec![expr])
}

/// Applies the memory limit to the regular expressions that `pattern` computes.
pub(crate) fn counted_patterns(pattern: Expr, budget: &Arc<QueryBudget>) -> Expr {
    ScalarUDF::from(CountedPatterns::new(SharedBudget(Arc::clone(budget)))).call(vec![pattern])
}

/// Applies the budget to windows, and to the syntax that builds text without a function call.
#[derive(Debug)]
struct BoundedOperators(Arc<QueryBudget>);

impl ExprPlanner for BoundedOperators {
    fn plan_binary_op(&self, expr: RawBinaryExpr, _: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        if expr.op != BinaryOperator::StringConcat {
            return Ok(PlannerResult::Original(expr));
        }
        let joined = binary_expr(expr.left, Operator::StringConcat, expr.right);
        Ok(PlannerResult::Planned(checkpoint(joined, &self.0)))
    }

    fn plan_window(&self, window: RawWindowExpr) -> Result<PlannerResult<RawWindowExpr>> {
        Ok(PlannerResult::Original(windows::interruptible(window, SharedBudget(Arc::clone(&self.0)))))
    }

    fn plan_overlay(&self, arguments: Vec<Expr>) -> Result<PlannerResult<Vec<Expr>>> {
        Ok(PlannerResult::Planned(bounded(Some(core::overlay()), &self.0).call(arguments)))
    }
}
