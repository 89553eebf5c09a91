//! Access tokens.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Identity, Role, Time};

/// The request to create a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenBody {
    /// A unique name of up to 64 letters, digits and the characters `-_.@`.
    pub name: String,
    pub role: Role,
    /// A duration such as `90d`, a time, or `never` (default).
    pub expires: Option<String>,
    /// Labels that handlers can require, such as `billing`.
    #[serde(default)]
    pub claims: Vec<String>,
    /// For the role `invoke`: the services that the token may call. An empty list allows all.
    #[serde(default)]
    pub services: Vec<String>,
    /// For the role `invoke`: the prefixes of the keys that the token may call. An empty list allows all.
    #[serde(default)]
    pub key_prefixes: Vec<String>,
}

/// A token without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TokenDetails {
    #[serde(flatten)]
    pub identity: Identity,
    pub created_at: Time,
    /// The identity that created the token.
    pub created_by: Option<String>,
    pub expires_at: Option<Time>,
    pub expired: bool,
    /// The last use on any node, accurate to a minute.
    pub last_used_at: Option<Time>,
}

/// A new token. No later response contains the secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CreatedToken {
    /// The secret, for the header `Authorization: Bearer`.
    pub token: String,
    #[serde(flatten)]
    pub details: TokenDetails,
}

/// All tokens, ordered by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Tokens {
    pub tokens: Vec<TokenDetails>,
}

/// The caller's identity and the node's protection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Whoami {
    /// The verified caller. It is absent if the node requires no token.
    pub identity: Option<Identity>,
    /// Whether the node listens beyond loopback without tokens or without TLS.
    pub open: bool,
    /// One sentence for each way in which the node is open.
    pub warnings: Vec<String>,
}
