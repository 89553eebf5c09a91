//! The token and the certificate authorities for each address.

pub(crate) mod login;
mod store;

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use abide_api::input;
use abide_model::text::without_bom;
use abide_tls::Authorities;
use clap::Args;
use ureq::tls::{Certificate, TlsConfig};

use self::store::LoginStore;
use crate::GLOBAL_HEADING;
use crate::error::CliError;

/// Maximum size of a file with credentials, in bytes.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// The permission bits that a token file must not have. Kubernetes makes a mounted Secret readable for the pod's group.
const TOKEN_FILE_FORBIDDEN: u32 = 0o037;
/// The permission bits that the file with stored logins must not have.
const LOGIN_FILE_FORBIDDEN: u32 = 0o077;

// The variables are not left to clap, because a flag must override both of them, and an empty one counts as unset.
#[derive(Args)]
pub(crate) struct CredentialArgs {
    /// A token or JWT. Prefer the variable ABIDE_TOKEN or a file, because other users can read flags.
    #[arg(long, global = true, help_heading = GLOBAL_HEADING, conflicts_with = "token_file")]
    token: Option<String>,
    /// A file with the token, which only its owner and group may read. The variable is ABIDE_TOKEN_FILE.
    #[arg(long, global = true, help_heading = GLOBAL_HEADING, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// A PEM file with the certificate authorities to trust instead of the system's. The variable is ABIDE_CA.
    #[arg(long, global = true, help_heading = GLOBAL_HEADING, value_name = "FILE")]
    ca: Option<PathBuf>,
}

/// Flags and variables apply to every address. A stored login applies only to its own.
#[derive(Clone)]
pub(crate) struct Credentials {
    token: Option<String>,
    /// Authorities in PEM format.
    ca: Option<String>,
    logins: LoginStore,
}

impl Credentials {
    pub(crate) fn load(args: CredentialArgs) -> Result<Self, CliError> {
        let variable = input::environment;
        let from_file =
            |path: &Path| parse_token(&read_private(path, TOKEN_FILE_FORBIDDEN)?, &format!("`{}`", path.display()));
        let token = match (args.token, args.token_file, variable("ABIDE_TOKEN")) {
            (Some(token), ..) => Some(parse_token(&token, "--token")),
            (_, Some(path), _) => Some(from_file(&path)),
            (.., Some(token)) => Some(parse_token(&token, "ABIDE_TOKEN")),
            _ => variable("ABIDE_TOKEN_FILE").map(|path| {
                from_file(path.as_ref()).map_err(|error| match error {
                    CliError::Usage(cause) => CliError::Usage(format!("{cause}; correct or unset ABIDE_TOKEN_FILE")),
                    other => other,
                })
            }),
        };
        let ca = args.ca.or_else(|| variable("ABIDE_CA").map(PathBuf::from)).map(|path| read_ca(&path));
        Ok(Self { token: token.transpose()?, ca: ca.transpose()?, logins: LoginStore::load()? })
    }

    pub(crate) fn token(&self, base: &str) -> Option<&str> {
        self.token.as_deref().or_else(|| Some(&self.logins.0.get(base)?.token))
    }

    fn ca(&self, base: &str) -> Option<&str> {
        self.ca.as_deref().or_else(|| self.logins.0.get(base)?.ca.as_deref())
    }

    #[allow(deprecated, reason = "rustls 0.23.48 deprecates `ring`, but its successor needs a long C build")]
    pub(crate) fn tls(&self, base: &str) -> TlsConfig {
        let authorities = match self.ca(base) {
            Some(pem) => Authorities::from_bundle(pem).unwrap_or_default(),
            None if base.starts_with("https://") => Authorities::system().unwrap_or_default(),
            None => Authorities::default(),
        };
        TlsConfig::builder()
            .root_certs(authorities.certificates().iter().map(|root| Certificate::from_der(root).to_owned()).into())
            .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .build()
    }
}

/// Removes the quotes and white space that come with a pasted token. An error names only `source`, because the text is
/// secret.
fn parse_token(text: &str, source: &str) -> Result<String, CliError> {
    let token = input::unquote(without_bom(text));
    let token = token.strip_prefix("Bearer ").unwrap_or(token);
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(CliError::Usage(format!("{source} holds no token: expected one word of ASCII characters")));
    }
    Ok(token.to_owned())
}

fn read_ca(path: &Path) -> Result<String, CliError> {
    let text = read(path, File::open(path).map_err(|error| unusable(path, error))?)?;
    let pem = abide_model::text::decode_pem(text.as_bytes()).map_err(|error| unusable(path, error))?;
    Authorities::from_bundle(&pem).map(|_| pem).ok_or_else(|| unusable(path, "it holds no certificate in PEM format"))
}

/// Reads a pipe, or a file that has none of the permission bits in `forbidden`.
fn read_private(path: &Path, forbidden: u32) -> Result<String, CliError> {
    let file = File::open(path).map_err(|error| unusable(path, error))?;
    let metadata = file.metadata().map_err(|error| unusable(path, error))?;
    let mode = metadata.permissions().mode() & 0o777;
    if metadata.is_file() && mode & forbidden != 0 {
        return Err(unusable(
            path,
            format!("its permissions {mode:04o} give other users access; run `chmod 600` on it"),
        ));
    }
    read(path, file)
}

fn read(path: &Path, source: impl Read) -> Result<String, CliError> {
    let mut bytes = Vec::new();
    source.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(|error| unusable(path, error))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(unusable(path, format!("it is larger than {FILE_BYTES_MAX} bytes")));
    }
    input::decode(&bytes).map_err(|reason| unusable(path, reason))
}

fn unusable(path: &Path, reason: impl std::fmt::Display) -> CliError {
    CliError::Usage(format!("cannot use `{}`: {reason}", path.display()))
}
