//! Rules that hold DataFusion's planner and optimizer to the budget.

use std::sync::Arc;

use datafusion::arrow::datatypes::FieldRef;
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion};
use datafusion::logical_expr::planner::TypePlanner;
use datafusion::logical_expr::{Expr, LogicalPlan, Operator};
use datafusion::optimizer::{Optimizer, OptimizerConfig, OptimizerRule};
use datafusion::sql::sqlparser::ast::{ArrayElemTypeDef, DataType};

use crate::budget::QueryBudget;
use crate::{BATCH_ROWS, SqlErrorKind, functions};

/// Bytes of the state that `approx_distinct` allocates for a group.
const SKETCH_BYTES: usize = 16 << 10;
/// Bytes of one centroid of `approx_percentile_cont`.
const CENTROID_BYTES: usize = 16;

/// Returns DataFusion's optimizer rules, each followed by a check of the deadline.
pub(super) fn interruptible(budget: &Arc<QueryBudget>) -> Vec<Arc<dyn OptimizerRule + Send + Sync>> {
    let check: Arc<dyn OptimizerRule + Send + Sync> = Arc::new(DeadlineCheck(Arc::clone(budget)));
    Optimizer::new().rules.into_iter().flat_map(|rule| [rule, Arc::clone(&check)]).collect()
}

#[derive(Debug)]
struct DeadlineCheck(Arc<QueryBudget>);

impl OptimizerRule for DeadlineCheck {
    fn name(&self) -> &'static str {
        "check_deadline"
    }

    fn rewrite(&self, plan: LogicalPlan, _: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        self.0.check()?;
        Ok(Transformed::no(plan))
    }
}

/// Refuses types such as `int[1000000000]`, because even their null value has that many elements.
#[derive(Debug)]
pub(super) struct UnsizedTypes;

impl TypePlanner for UnsizedTypes {
    fn plan_type_field(&self, kind: &DataType) -> Result<Option<FieldRef>> {
        match kind {
            DataType::Array(ArrayElemTypeDef::SquareBracket(_, Some(_))) => {
                Err(SqlErrorKind::Limit.because("an array type cannot have a size").into())
            }
            _ => Ok(None),
        }
    }
}

/// Adds checks of the budget to the expressions of an optimized plan, in which all constants are literals.
pub(super) fn check_expressions(plan: LogicalPlan, budget: &Arc<QueryBudget>) -> Result<LogicalPlan> {
    let checked = plan.transform_up_with_subqueries(|mut step| {
        check_aggregate_states(&step, budget)?;
        // A join can test its filter for hours without producing a row.
        if let LogicalPlan::Join(join) = &mut step {
            join.filter = join.filter.take().map(|filter| functions::checkpoint(filter, budget));
        }
        let step = step.map_expressions(|expr| expr.transform_up(|part| Ok(count_patterns(part, budget))))?;
        Ok(Transformed::yes(step.data))
    })?;
    Ok(checked.data)
}

fn count_patterns(mut expr: Expr, budget: &Arc<QueryBudget>) -> Transformed<Expr> {
    use Operator::{RegexIMatch, RegexMatch, RegexNotIMatch, RegexNotMatch};
    let pattern = match &mut expr {
        Expr::BinaryExpr(test) if matches!(test.op, RegexMatch | RegexIMatch | RegexNotMatch | RegexNotIMatch) => {
            Some(&mut *test.right)
        }
        Expr::SimilarTo(test) => Some(&mut *test.pattern),
        Expr::ScalarFunction(call) if call.name().starts_with("regexp_") => call.args.get_mut(1),
        _ => None,
    };
    let Some(pattern) = pattern.filter(|pattern| pattern.as_literal().is_none()) else { return Transformed::no(expr) };
    *pattern = functions::counted_patterns(std::mem::take(pattern), budget);
    Transformed::yes(expr)
}

/// Checks the states that one batch can create. The memory pool learns of them only afterwards.
fn check_aggregate_states(step: &LogicalPlan, budget: &QueryBudget) -> Result<()> {
    let mut bytes = 0_usize;
    step.apply_expressions(|expr| {
        expr.apply(|part| {
            bytes = bytes.saturating_add(state_bytes(part));
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    let groups = match step {
        LogicalPlan::Aggregate(aggregate) if aggregate.group_expr.is_empty() => 1,
        _ => BATCH_ROWS * super::grouping_sets(step),
    };
    Ok(budget.check_transient(bytes.saturating_mul(groups))?)
}

/// Returns the bytes that an aggregate function allocates for one group, if they are many.
fn state_bytes(expr: &Expr) -> usize {
    let (name, arguments) = match expr {
        Expr::AggregateFunction(call) => (call.func.name(), &call.params.args),
        Expr::WindowFunction(call) => (call.fun.name(), &call.params.args),
        _ => return 0,
    };
    let centroids = match name {
        "approx_distinct" => return SKETCH_BYTES,
        "approx_percentile_cont" => arguments.get(2),
        "approx_percentile_cont_with_weight" => arguments.get(3),
        _ => None,
    };
    let centroids = centroids.map(|count| count.clone().unalias_nested().data);
    let count = centroids.and_then(|count| count.as_literal()?.to_string().parse::<usize>().ok());
    count.unwrap_or(0).saturating_mul(CENTROID_BYTES)
}
