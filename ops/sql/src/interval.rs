//! Derives from filters the intervals that contain a column's value, so that tables can use an index.

use datafusion::common::ScalarValue;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};

/// Maximum intervals of a column. A filter with more counts as no restriction.
const INTERVALS_MAX: usize = 256;

/// A literal with the type of its column. Floats are finite.
#[derive(Clone, Debug, PartialEq, PartialOrd)]
pub enum FilterValue {
    Bool(bool),
    Integer(i128),
    Float(f64),
    Text(String),
}

/// The values between two inclusive bounds, without null. A missing bound is open.
#[derive(Clone, Debug, PartialEq)]
pub struct ValueInterval {
    pub low: Option<FilterValue>,
    pub high: Option<FilterValue>,
}

impl ValueInterval {
    fn point(value: FilterValue) -> Self {
        Self { low: Some(value.clone()), high: Some(value) }
    }

    fn compared(operator: Operator, value: FilterValue) -> Option<Self> {
        let value = match (operator, value) {
            (Operator::Gt, FilterValue::Integer(number)) => FilterValue::Integer(number + 1),
            (Operator::Lt, FilterValue::Integer(number)) => FilterValue::Integer(number - 1),
            (_, value) => value,
        };
        match operator {
            Operator::Eq => Some(Self::point(value)),
            Operator::Gt | Operator::GtEq => Some(Self { low: Some(value), high: None }),
            Operator::Lt | Operator::LtEq => Some(Self { low: None, high: Some(value) }),
            _ => None,
        }
    }

    fn intersection(&self, other: &Self) -> Option<Self> {
        let low = if self.low < other.low { &other.low } else { &self.low };
        let is_other_lower = self.high.is_none() || other.high.is_some() && other.high < self.high;
        let high = if is_other_lower { &other.high } else { &self.high };
        (high.is_none() || low <= high).then(|| Self { low: low.clone(), high: high.clone() })
    }
}

/// Returns intervals that cover the values with which a row can pass all `filters`, or `None` if any value can.
pub(crate) fn of_all<'a>(column: &str, filters: impl IntoIterator<Item = &'a Expr>) -> Option<Vec<ValueInterval>> {
    filters.into_iter().filter_map(|filter| of_filter(column, filter)).reduce(|left, right| {
        let both = left.iter().flat_map(|one| right.iter().filter_map(|other| one.intersection(other)));
        let both: Vec<_> = both.take(INTERVALS_MAX + 1).collect();
        if both.len() <= INTERVALS_MAX { both } else { left }
    })
}

fn of_filter(column: &str, filter: &Expr) -> Option<Vec<ValueInterval>> {
    // A cast may change the order or merge values, so only the bare column counts.
    let is_column = |expr: &Expr| matches!(expr, Expr::Column(named) if named.name == column);
    let intervals = match filter {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => of_all(column, [&**left, &**right])?,
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
            [of_filter(column, left)?, of_filter(column, right)?].concat()
        }
        // The optimizer has moved literals to the right, and has split `BETWEEN`.
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_column(left) => {
            vec![ValueInterval::compared(*op, literal(right)?)?]
        }
        Expr::InList(list) if is_column(&list.expr) && !list.negated => {
            list.list.iter().map(|item| literal(item).map(ValueInterval::point)).collect::<Option<_>>()?
        }
        Expr::Not(inner) if is_column(inner) => vec![ValueInterval::point(FilterValue::Bool(false))],
        _ if is_column(filter) => vec![ValueInterval::point(FilterValue::Bool(true))],
        _ => return None,
    };
    (intervals.len() <= INTERVALS_MAX).then_some(intervals)
}

fn literal(expr: &Expr) -> Option<FilterValue> {
    Some(match expr.as_literal()? {
        ScalarValue::Boolean(Some(value)) => FilterValue::Bool(*value),
        ScalarValue::Int64(Some(value)) => FilterValue::Integer((*value).into()),
        ScalarValue::UInt64(Some(value)) => FilterValue::Integer((*value).into()),
        ScalarValue::Float64(Some(value)) if value.is_finite() => FilterValue::Float(*value),
        other => FilterValue::Text(other.try_as_str()??.to_owned()),
    })
}
