//! The fields and warnings of deployments on AWS Lambda.

use abide_api::DeploymentNotice;
use abide_model::table::DeploymentRow;
use abide_remote::function::is_arn;

use crate::answer::AdminError;

/// Returns the address in the fields `uri` and `arn` of a request, if any.
pub(super) fn address(uri: Option<String>, arn: Option<String>) -> Result<Option<String>, AdminError> {
    match (uri, arn) {
        (Some(_), Some(_)) => Err(AdminError::invalid("a deployment has either `uri` or `arn`, not both")),
        (_, Some(arn)) if !is_arn(&arn) => {
            Err(AdminError::invalid("`arn` must begin with `arn:`; a URL goes in `uri`"))
        }
        (uri, arn) => Ok(uri.or(arn)),
    }
}

/// Warns of an alias or `$LATEST`. Also logs the warning, because a pipeline may discard the response.
pub(super) fn notice(row: &DeploymentRow) -> Option<DeploymentNotice> {
    let qualifier = row.uri.rsplit(':').next()?;
    if !is_arn(&row.uri) || qualifier.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let message = format!(
        "Warning: `{qualifier}` can move to other code while flows run, and their journals then mismatch. Register a \
         numbered version of the function."
    );
    tracing::warn!(arn = row.uri, "{message}");
    Some(DeploymentNotice { message })
}
