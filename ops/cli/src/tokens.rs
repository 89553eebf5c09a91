//! `abide tokens`: the tokens with which clients and operators authenticate.

use abide_api::{CreatedToken, Role, TokenBody, TokenDetails, Tokens, Whoami};
use clap::{Args, Subcommand};
use serde_json::json;
use ureq::http::Method;

use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, Tone, clean};

#[derive(Subcommand)]
pub(crate) enum TokensCommand {
    /// Create a token and print it. It cannot be shown again.
    Create(TokenArgs),
    /// List tokens with their last use.
    List,
    /// Revoke a token on all nodes.
    Revoke {
        /// The name of the token.
        name: String,
    },
    /// Replace the session key, which ends all UI sessions and query tokens.
    RotateKey,
    /// Stop requiring tokens. First restart all nodes without `auth.required`.
    StopRequiring,
}

#[derive(Args)]
pub(crate) struct TokenArgs {
    /// A unique name. Handlers and the audit log see it as the caller.
    #[arg(long)]
    name: String,
    /// One of view, read, invoke, operate and admin.
    #[arg(long)]
    role: Role,
    /// A duration such as `90d`, a time, or `never` (default).
    #[arg(long, value_name = "TIME")]
    expires: Option<String>,
    /// A label that handlers can require. Repeat the flag for several.
    #[arg(long = "claim", alias = "claims", value_name = "CLAIM", value_delimiter = ',')]
    claims: Vec<String>,
    /// Limit the role `invoke` to this service. Repeat the flag for several.
    #[arg(long = "service", alias = "services", value_name = "SERVICE", value_delimiter = ',')]
    services: Vec<String>,
    /// Limit the role `invoke` to keys with this prefix. Repeat the flag for several.
    #[arg(long = "key-prefix", value_name = "PREFIX")]
    key_prefixes: Vec<String>,
}

pub(crate) fn run(context: &CliContext, command: TokensCommand) -> Result<(), CliError> {
    let admin = &context.admin;
    let output = &context.output;
    match command {
        TokensCommand::Create(TokenArgs { name, role, expires, claims, services, key_prefixes }) => {
            let body = TokenBody { name, role, expires, claims, services, key_prefixes };
            let created = admin.request_with::<CreatedToken>(&Method::POST, &Path::of(["tokens"]), &body)?;
            output.result(&created, |_| format!("{}\n", clean(&created.token)))?;
            output.note("Store the token now; it cannot be shown again.");
            if created.details.created_by.is_none() {
                output.note("The cluster checks tokens only after a node starts with `auth.required = true`.");
            }
            Ok(())
        }
        TokensCommand::List => {
            let tokens = admin.get::<Tokens>(&Path::of(["tokens"]))?;
            output.result(&tokens, |style| list(&tokens.tokens, style))
        }
        TokensCommand::Revoke { name } => {
            let path = Path::of(["tokens", name.trim()]);
            let token = admin.get::<TokenDetails>(&path)?.read().identity;
            let is_own = admin.get::<Whoami>(&Path::of(["whoami"]))?.identity.as_ref() == Some(&token);
            let name = clean(&token.name);
            let own = if is_own { ", which this command uses" } else { "" };
            output.confirm(&format!("Revoke the token {name}{own}?"))?;
            let revoked = admin.request::<TokenDetails>(&Method::DELETE, &path)?;
            output.result(&revoked, |_| format!("{name} is revoked\n"))
        }
        TokensCommand::RotateKey => {
            output.confirm("End all UI sessions and query tokens?")?;
            admin.send(&Method::POST, &Path::of(["auth", "rotate-key"]))?.success()?;
            output.result(&json!({ "rotated": true }), |_| "The session key is replaced.\n".to_owned())
        }
        TokensCommand::StopRequiring => {
            output.confirm("Give every client full access without a token?")?;
            admin.send(&Method::DELETE, &Path::of(["auth"]))?.success()?;
            output.result(&json!({ "required": false }), |_| "Tokens are no longer required.\n".to_owned())
        }
    }
}

const COLUMNS: &[TableColumn<'_>] = &[
    TableColumn::new("NAME"),
    TableColumn::new("ROLE"),
    TableColumn::new("LAST USED"),
    TableColumn::new("EXPIRES"),
    TableColumn::new("CLAIMS").optional(1),
    TableColumn::new("SERVICES").optional(2),
    TableColumn::new("KEY PREFIXES").optional(3),
    TableColumn::new("CREATED").optional(4),
    TableColumn::new("BY").optional(5),
];

fn list(tokens: &[TokenDetails], style: &Style) -> String {
    table::render_or("There are no tokens.", COLUMNS, tokens.iter().map(|token| row(token, style)), style)
}

fn row(token: &TokenDetails, style: &Style) -> Vec<TableCell> {
    let time = |time: Option<_>| time.map_or("never".into(), |time| TableCell::from(style.time(time)));
    vec![
        clean(&token.identity.name).into(),
        token.identity.role.as_str().into(),
        time(token.last_used_at),
        if token.expired { TableCell::toned("expired", Tone::Bad) } else { time(token.expires_at) },
        clean(&token.identity.claims.join(", ")).into(),
        clean(&token.identity.services.join(", ")).into(),
        clean(&token.identity.key_prefixes.join(", ")).into(),
        time(Some(token.created_at)),
        token.created_by.as_deref().map(clean).into(),
    ]
}
