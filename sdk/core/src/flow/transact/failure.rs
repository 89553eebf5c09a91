//! Decides which errors of Postgres end a step, where the user's code cannot.

use sqlx::postgres::PgDatabaseError;

use crate::error::StepError;

/// A standby refuses a serializable transaction with this code.
const NOT_SUPPORTED: &str = "0A000";
const ACTIVE_TRANSACTION: &str = "25001";
const READ_ONLY_TRANSACTION: &str = "25006";
const IN_FAILED_TRANSACTION: &str = "25P02";
/// Classes of SQLSTATE that concern the server, the schema or other transactions, and not the step's data. A trigger
/// can raise any other code.
const RETRIED_CLASSES: [&str; 11] = ["08", "25", "26", "3F", "40", "42", "53", "55", "57", "58", "XX"];

fn refusal(error: &sqlx::Error) -> Option<&PgDatabaseError> {
    error.as_database_error()?.try_downcast_ref()
}

/// Returns whether a standby could be the cause of an error in one of our own statements.
pub(super) fn suggests_standby(error: &sqlx::Error) -> bool {
    refusal(error).is_some_and(|refusal| [READ_ONLY_TRANSACTION, NOT_SUPPORTED].contains(&refusal.code()))
}

/// Ends a step whose statement can never run in a step.
pub(super) fn of_action(error: StepError) -> StepError {
    let Some(refusal) = error.sqlx_cause().and_then(refusal).filter(|it| it.code() == ACTIVE_TRANSACTION) else {
        return error;
    };
    let advice = "the step's transaction has already begun: choose its level with `cx.transact(…).isolation(level)`";
    StepError::terminal(500, format!("{}; {advice}", refusal.message()))
}

/// Converts an error between the end of the user's code and the commit.
pub(super) fn after_action(error: sqlx::Error) -> StepError {
    let Some(refusal) = refusal(&error) else { return error.into() };
    match refusal.code() {
        IN_FAILED_TRANSACTION => StepError::retryable(
            "the step ignored a failed statement, which aborts the transaction: return its error, or use a savepoint",
        ),
        READ_ONLY_TRANSACTION => {
            StepError::terminal(500, "the step made its transaction read-only: use `cx.run` for a step that only reads")
        }
        code if RETRIED_CLASSES.iter().any(|class| code.starts_with(class)) => error.into(),
        code => {
            StepError::terminal(422, format!("Postgres refused the commit: {} (SQLSTATE {code})", refusal.message()))
        }
    }
}

pub(super) fn ended_by_action() -> StepError {
    StepError::terminal(500, "the step ran COMMIT or ROLLBACK itself, so some of its writes may have committed")
}
