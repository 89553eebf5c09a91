//! The command line of `--check`.

use std::ffi::OsString;
use std::path::PathBuf;

use abide_api::input;
use abide_model::text::without_bom;

pub(super) const USAGE: &str = "\
Checks this build against the stored data and the unfinished work of a cluster. Runs no step and changes nothing.

Options:
  --check SOURCE      the admin URL of a node, or the location of snapshots (the value of `snapshot.to`)
  --json              print the report as JSON
  --details           explain each risk and note, even if the check passes
  --accept ID         treat this finding or risk as a note, for example `hidden:Cart.coupon`; may be repeated
  --require-rollback  also fail unless a rollback is safe
  --show-values       quote the stored values that cause findings; they may be personal data, so avoid it in CI
  --token TOKEN       a token or JWT with the role `read`; prefer ABIDE_TOKEN, because other users can read flags
  --token-file FILE   a file with the token; the variable is ABIDE_TOKEN_FILE
  --ca FILE           the certificate authorities to trust instead of the system's; the variable is ABIDE_CA
  --cluster ID        the cluster, if the location has the snapshots of several

For encrypted snapshots, set ABIDE_SNAPSHOT__KEY to the path of the key file.
On more than one node, the risks of the time in which both builds run are findings too.
The exit code is 0 if the deploy is safe, 1 if there are findings, and 2 if the check could not read everything.";

#[derive(Debug, thiserror::Error)]
pub(super) enum FlagError {
    #[error("`{0}` is not a flag of `--check`; see `--check --help`")]
    Unknown(String),
    #[error("unexpected word after `{0}`; see `--check --help`")]
    Stray(String),
    #[error("`{0}` needs a value in UTF-8")]
    NoValue(String),
    #[error("cannot read the token in `{}`: {source}", path.display())]
    TokenFile { path: PathBuf, source: std::io::Error },
    #[error("the token must be one word of ASCII characters")]
    Token,
}

#[derive(Default)]
pub(super) struct CheckFlags {
    pub(super) source: String,
    pub(super) is_json: bool,
    pub(super) shows_details: bool,
    pub(super) accepted: Vec<String>,
    pub(super) requires_rollback: bool,
    pub(super) shows_values: bool,
    pub(super) token: Option<String>,
    pub(super) ca: Option<PathBuf>,
    pub(super) cluster: Option<String>,
}

impl CheckFlags {
    /// Reads the flags, which override the variables. Errors never contain a value, because it may be a token.
    pub(super) fn parse(words: &[OsString], variable: impl Fn(&str) -> Option<String>) -> Result<Self, FlagError> {
        let mut flags = Self::default();
        let mut token_file = None;
        let mut previous = "the program";
        let mut words = words.iter().map(|word| word.to_str().unwrap_or_default()).peekable();
        while let Some(word) = words.next() {
            let (name, given) = word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value)));
            let mut value = || {
                let value = given.or_else(|| words.next_if(|next| !next.starts_with("--")));
                value.filter(|value| !value.is_empty()).map(str::to_owned).ok_or(FlagError::NoValue(name.to_owned()))
            };
            match name {
                "--check" => flags.source = value()?,
                "--json" if given.is_none() => flags.is_json = true,
                "--details" if given.is_none() => flags.shows_details = true,
                "--accept" => flags.accepted.push(value()?),
                "--require-rollback" if given.is_none() => flags.requires_rollback = true,
                "--show-values" if given.is_none() => flags.shows_values = true,
                "--token" => flags.token = Some(value()?),
                "--token-file" => token_file = Some(value()?),
                "--ca" => flags.ca = Some(value()?.into()),
                "--cluster" => flags.cluster = Some(value()?),
                _ if name.starts_with("--") => return Err(FlagError::Unknown(name.to_owned())),
                _ => return Err(FlagError::Stray(previous.to_owned())),
            }
            previous = name;
        }
        let variable = |name| input::variable(&variable(name)?);
        flags.ca = flags.ca.or_else(|| variable("ABIDE_CA").map(PathBuf::from));
        if flags.token.is_none() && token_file.is_none() {
            flags.token = variable("ABIDE_TOKEN");
            token_file = variable("ABIDE_TOKEN_FILE");
        }
        if let (None, Some(path)) = (&flags.token, token_file) {
            let text = std::fs::read(&path).and_then(|bytes| Ok(abide_model::text::decode(&bytes)?));
            flags.token = Some(text.map_err(|source| FlagError::TokenFile { path: path.into(), source })?);
        }
        flags.token = flags.token.as_deref().map(bare_token).transpose()?;
        Ok(flags)
    }

    pub(super) fn is_url(&self) -> bool {
        self.source.starts_with("http://") || self.source.starts_with("https://")
    }
}

/// Removes the quotes and white space that come with a pasted token.
fn bare_token(text: &str) -> Result<String, FlagError> {
    let token = input::unquote(without_bom(text).trim());
    let token = token.strip_prefix("Bearer ").unwrap_or(token);
    let is_word = !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
    is_word.then(|| token.to_owned()).ok_or(FlagError::Token)
}
