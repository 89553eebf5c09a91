//! Access control: verifies tokens and JWTs, manages tokens and keeps the audit log. See
//! `ops/manual/src/operate/security.md`.

mod audit;
mod authenticator;
mod denial;
mod exposure;
mod former_nodes;
mod index;
pub mod jwt;
mod lease;
mod masking;
mod query_token;
mod secret;
mod session;
mod session_key;
mod token_file;
mod tokens;
mod upkeep;

pub use audit::{AuditEvent, KeyPath};
pub use authenticator::Authenticator;
pub use denial::Denial;
pub use query_token::{QueryToken, is_query_token};
pub use secret::{bearer, is_token, mask};
pub use session::SignInMethod;
pub use token_file::TokenFileError;
