//! The errors of the CLI. All exit codes are defined here.

use serde_json::{Value, json};

/// The exit code of a failed command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Exit {
    /// The operation, or some of several, failed.
    Failed = 1,
    /// The command line, or a value in it, is wrong.
    Usage = 2,
    /// The resource does not exist.
    NotFound = 3,
    /// The state of the resource does not allow the operation.
    Conflict = 4,
    /// The server did not respond.
    Unreachable = 5,
    /// The operator declined the confirmation.
    Aborted = 130,
}

/// The reason why a command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CliError {
    /// A usage error that clap cannot detect.
    #[error("{0}")]
    Usage(String),
    #[error(
        "cannot reach {what} at {address}: {cause}\nIs the node running there? Set another address with `{flag} URL` or the variable {variable}."
    )]
    Unreachable { what: &'static str, address: String, cause: String, flag: &'static str, variable: &'static str },
    #[error("{message}{}", code_note(.code))]
    Answered { status: u16, message: String, code: Option<String> },
    /// Direct access to snapshots or a data folder failed.
    #[error("{message} [{code}]")]
    Offline { message: String, code: &'static str },
    /// Some of several operations failed; each was already reported.
    #[error("{failed} of {total} failed")]
    Partly { failed: usize, total: usize },
    /// The awaited event has not happened yet.
    #[error("{0}")]
    NotYet(String),
    /// The printed result reports a problem.
    #[error("{message}")]
    Shown { message: String, exit: Exit },
    #[error("the invocation failed with code {code}: {message}{}", code_note(.abide_code))]
    InvocationFailed { code: u64, message: String, abide_code: Option<String> },
    /// The operator declined the confirmation.
    #[error("aborted; nothing was changed")]
    Aborted,
    #[error("{0}")]
    Local(String),
}

fn code_note(code: &Option<String>) -> String {
    code.as_ref().map_or_else(String::new, |code| format!(" [{code}]"))
}

impl CliError {
    pub(crate) fn exit(&self) -> Exit {
        match self {
            Self::Usage(_) => Exit::Usage,
            Self::Unreachable { .. } => Exit::Unreachable,
            Self::Answered { status, .. } => match status {
                400 => Exit::Usage,
                404 => Exit::NotFound,
                409 | 410 | 422 | 425 | 470 => Exit::Conflict,
                _ => Exit::Failed,
            },
            Self::NotYet(_) => Exit::Conflict,
            Self::Shown { exit, .. } => *exit,
            Self::Offline { code, .. } => match *code {
                "SN010" | "RS003" | "RS008" | "RS009" => Exit::Usage,
                "SN001" | "SN019" | "RS002" | "RS007" => Exit::NotFound,
                "RS001" | "RS004" | "RS006" | "DD001" => Exit::Conflict,
                "SN003" => Exit::Unreachable,
                _ => Exit::Failed,
            },
            Self::Partly { .. } | Self::InvocationFailed { .. } | Self::Local(_) => Exit::Failed,
            Self::Aborted => Exit::Aborted,
        }
    }

    /// Returns the page of the manual for an error whose cause is not in the command line.
    pub(crate) fn manual_page(&self) -> Option<&'static str> {
        match self {
            Self::Answered { status: 429 | 500.., code: Some(_), .. } => {
                Some("ops/manual/src/reference/errors.md#requests")
            }
            Self::Offline { .. } if self.exit() != Exit::Usage => Some("ops/manual/src/reference/errors.md"),
            _ => None,
        }
    }

    /// The document that `--json` prints instead of a result.
    pub(crate) fn json(&self) -> Value {
        let mut error = json!({ "message": self.to_string(), "exit_code": self.exit() as u8 });
        if let Self::Offline { message, code } = self {
            error["message"] = message.as_str().into();
            error["code"] = (*code).into();
        }
        if let Self::Answered { status, message, code } = self {
            error["message"] = message.as_str().into();
            error["status"] = (*status).into();
            error["code"] = code.as_deref().into();
        }
        if let Self::InvocationFailed { abide_code: Some(code), .. } = self {
            error["code"] = code.as_str().into();
        }
        json!({ "error": error })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_have_exit_codes() {
        for (status, exit) in [
            (400, Exit::Usage),
            (404, Exit::NotFound),
            (409, Exit::Conflict),
            (410, Exit::Conflict),
            (422, Exit::Conflict),
            (425, Exit::Conflict),
            (470, Exit::Conflict),
            (403, Exit::Failed),
            (429, Exit::Failed),
            (500, Exit::Failed),
            (503, Exit::Failed),
        ] {
            let error = CliError::Answered { status, message: String::new(), code: None };
            assert_eq!(error.exit(), exit, "{status}");
        }
    }
}
