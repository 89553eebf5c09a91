//! `abide cluster raise-level`: ends a held upgrade.

use abide_api::RaisedLevel;
use ureq::http::Method;

use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;

/// Lifts the holds of all nodes, and waits for the new level.
///
/// # Errors
/// Returns the server's error, or [`CliError::NotYet`] if the level has not risen in time.
pub(super) fn raise(context: &CliContext) -> Result<(), CliError> {
    context.output.confirm("Raise the feature level? Earlier versions of Abide can then no longer start.")?;

    let path = Path::of(["cluster", "features", "raise"]);
    let level = context.admin.request::<RaisedLevel>(&Method::POST, &path)?;
    if level.features < level.wanted {
        let text = format!("the holds are lifted, and the level rises to {} once all nodes run", level.wanted);
        return Err(CliError::NotYet(text));
    }
    context.output.result(&level, |_| format!("the cluster runs at feature level {}\n", level.features))
}
