//! Roles and verified identities.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::UnknownWord;

/// A set of permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase", try_from = "String")]
#[schemars(!try_from)]
pub enum Role {
    /// Reads everything on the admin port except payloads and state.
    View,
    /// Also reads payloads and state.
    Read,
    /// Calls public handlers on the ingress, and has no access to the admin port.
    Invoke,
    /// Includes `read` and `invoke`. Also gives orders, and changes schedules and state.
    Operate,
    /// Includes `operate`. Also manages nodes, deployments, settings and tokens.
    Admin,
}

impl Role {
    pub const ALL: [Self; 5] = [Self::View, Self::Read, Self::Invoke, Self::Operate, Self::Admin];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::View => "view",
            Self::Read => "read",
            Self::Invoke => "invoke",
            Self::Operate => "operate",
            Self::Admin => "admin",
        }
    }

    /// Returns whether this role has all permissions of `other`.
    pub fn includes(self, other: Self) -> bool {
        match self {
            Self::Admin => true,
            Self::Operate => other != Self::Admin,
            Self::Read => matches!(other, Self::Read | Self::View),
            Self::View | Self::Invoke => other == self,
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}

impl FromStr for Role {
    type Err = UnknownWord;

    fn from_str(text: &str) -> Result<Self, UnknownWord> {
        let role = Self::ALL.into_iter().find(|role| role.as_str().eq_ignore_ascii_case(text.trim()));
        role.ok_or_else(|| UnknownWord::Role(text.to_owned()))
    }
}

impl TryFrom<String> for Role {
    type Error = UnknownWord;

    fn try_from(text: String) -> Result<Self, UnknownWord> {
        text.parse()
    }
}

/// The verified owner of a token or JWT.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Identity {
    /// The name of the token, or the subject of the JWT.
    pub name: String,
    pub role: Role,
    /// Further roles of a JWT that `role` does not include.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_roles: Vec<Role>,
    /// The issuer of the JWT. A token has none.
    pub issuer: Option<String>,
    /// Labels that handlers can require, such as `billing`.
    #[serde(default)]
    pub claims: Vec<String>,
    /// The services that the identity may call. An empty list allows all.
    #[serde(default)]
    pub services: Vec<String>,
    /// The prefixes of the keys that the identity may call. An empty list allows all.
    #[serde(default)]
    pub key_prefixes: Vec<String>,
    /// The claims did not fit into the session of the web UI, so the identity must not run handlers.
    #[serde(skip)]
    pub claims_omitted: bool,
}

impl Identity {
    /// Returns whether one of the identity's roles has all permissions of `role`.
    pub fn has_role(&self, role: Role) -> bool {
        self.role.includes(role) || self.other_roles.iter().any(|other| other.includes(role))
    }
}

/// Identifies a session of the web UI.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UiSessionId {
    pub id: u64,
    /// In ms since the Unix epoch.
    pub started_at: u64,
    /// A hash of the user's name and issuer.
    pub user: u64,
}

/// A session of the web UI that began with a JWT. It replaces the JWT, as an extension of the UI's requests to the API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JwtSession {
    pub id: UiSessionId,
    /// In ms since the Unix epoch.
    pub expires_at: u64,
    /// A hash of the settings under which the JWT was verified.
    pub settings: u64,
    pub identity: Identity,
    /// The value of [`Identity::claims_omitted`], which is not serialized.
    pub claims_omitted: bool,
}

/// A request extension with the client's address, for the audit log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientAddr(pub std::net::IpAddr);
