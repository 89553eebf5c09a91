//! Counts computed regular expressions, because an operator keeps all compiled patterns of a batch.

use std::collections::HashSet;

use datafusion::arrow::array::AsArray as _;
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDFImpl, Signature, Volatility};

use crate::budget::SharedBudget;

/// The size at which the `regex` crate refuses to compile a pattern, in bytes.
const PATTERN_BYTES_MAX: usize = 10 << 20;

/// Returns its argument.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct CountedPatterns {
    signature: Signature,
    budget: SharedBudget,
}

impl CountedPatterns {
    pub(super) fn new(budget: SharedBudget) -> Self {
        Self { signature: Signature::any(1, Volatility::Immutable), budget }
    }
}

impl ScalarUDFImpl for CountedPatterns {
    fn name(&self) -> &'static str {
        "counted_patterns"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(types[0].clone())
    }

    fn invoke_with_args(&self, mut call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let patterns = call.args.swap_remove(0);
        let texts = cast(&patterns.to_array(1)?, &DataType::Utf8)?;
        let distinct: HashSet<_> = texts.as_string::<i32>().iter().flatten().collect();
        self.budget.check_transient(distinct.len() * PATTERN_BYTES_MAX)?;
        self.budget.check()?;
        Ok(patterns)
    }
}
