//! `abide cluster certificates`: an authority and certificates of nodes, for clusters without a public key
//! infrastructure.

use std::path::{Path, PathBuf};
use std::time::Duration;

use abide_peer::certs::{CertOptions, create_ca, create_node};
use abide_peer::{PeerError, TlsFiles};
use clap::{Args, Subcommand};
use serde::Serialize;

use crate::error::CliError;
use crate::output::Console;
use crate::text::{Style, Tone, clean};

/// Names in every certificate, for clients on the node's machine and for forwarded ports.
const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

#[derive(Args)]
#[command(subcommand_negates_reqs = true)]
pub(crate) struct CertsArgs {
    #[command(flatten)]
    create: Option<Create>,
    #[command(subcommand)]
    command: Option<CertsCommand>,
}

#[derive(Subcommand)]
enum CertsCommand {
    /// Create node certificates, and a certificate authority if the folder has none.
    Create(Create),
}

/// The options of `certs create`.
#[derive(Args)]
pub(crate) struct Create {
    /// Folder of the authority. Each node gets a subfolder to copy to its machine.
    #[arg(long)]
    dir: PathBuf,
    /// The node to create a certificate for, such as n2. May be repeated. By default, one certificate is valid for any
    /// node.
    #[arg(long = "node", value_name = "NODE", value_parser = node)]
    nodes: Vec<u32>,
    /// A host name or address at which clients reach the nodes, besides localhost. May be repeated.
    #[arg(long = "host", value_name = "HOST", value_delimiter = ',', value_parser = host)]
    hosts: Vec<String>,
    /// Validity of the node certificates. The default is one year.
    #[arg(long, value_name = "TIME", value_parser = abide_api::input::duration)]
    valid_for: Option<Duration>,
    /// Replace existing node certificates. The authority is never replaced.
    #[arg(long)]
    force: bool,
}

/// The result of `certs create`.
#[derive(Serialize)]
struct CreatedCerts {
    authority: Authority,
    nodes: Vec<Certificate>,
}

#[derive(Serialize)]
struct Authority {
    certificate: String,
    key: String,
    /// Whether this command created the authority.
    created: bool,
}

#[derive(Serialize)]
struct Certificate {
    /// The only node that can use the certificate, if it is restricted.
    node: Option<String>,
    dir: String,
    authority: String,
    certificate: String,
    key: String,
}

/// Parses `n2` or `2`.
fn node(text: &str) -> Result<u32, String> {
    let number = text.strip_prefix('n').unwrap_or(text).parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| "expected a node such as n2".to_owned())
}

fn host(text: &str) -> Result<String, String> {
    let host = text.trim().trim_matches(['[', ']']);
    match rustls::pki_types::ServerName::try_from(host.strip_prefix("*.").unwrap_or(host)) {
        Ok(_) => Ok(host.to_owned()),
        Err(_) => Err("expected a host name or IP address, without scheme or port".to_owned()),
    }
}

/// Creates certificates without contacting a node.
///
/// # Errors
/// Fails if a file already exists or cannot be written.
pub(crate) fn run(output: &Console, args: &CertsArgs) -> Result<(), CliError> {
    let ((Some(CertsCommand::Create(order)), _) | (None, Some(order))) = (&args.command, &args.create) else {
        return Err(CliError::Usage("name a folder for the certificates with --dir".to_owned()));
    };
    let made = create(order)?;
    output.result(&made, |style| render(&made, style))
}

fn create(order: &Create) -> Result<CreatedCerts, CliError> {
    let authority = order.dir.join("ca.pem");
    // Reuse an existing authority, because a new one would invalidate all earlier certificates.
    let created = !authority.exists();
    if created {
        create_ca(&order.dir, CertOptions::for_ca()).map_err(cli_error)?;
    }
    let default = CertOptions::for_node();
    let options = CertOptions { validity: order.valid_for.unwrap_or(default.validity), force: order.force };
    let mut hosts = order.hosts.clone();
    hosts.extend(LOCAL_HOSTS.map(str::to_owned).into_iter().filter(|local| !order.hosts.contains(local)));
    let one = |node: Option<u32>| {
        let dir = order.dir.join(node.map_or_else(|| "node".to_owned(), |node| format!("n{node}")));
        let files = create_node(&dir, &order.dir, node, &hosts, options).map_err(cli_error)?;
        Ok::<_, CliError>(certificate(node, &dir, &files))
    };
    let nodes = if order.nodes.is_empty() {
        vec![one(None)?]
    } else {
        order.nodes.iter().map(|node| one(Some(*node))).collect::<Result<_, _>>()?
    };
    let key = order.dir.join("ca-key.pem");
    Ok(CreatedCerts { authority: Authority { certificate: text(&authority), key: text(&key), created }, nodes })
}

fn cli_error(error: PeerError) -> CliError {
    let code = error.code();
    match error {
        PeerError::Exists { path } => CliError::Local(format!(
            "`{}` already exists [{code}]; use --force to replace node certificates",
            path.display()
        )),
        error => CliError::Local(format!("{error} [{code}]")),
    }
}

fn certificate(node: Option<u32>, dir: &Path, files: &TlsFiles) -> Certificate {
    Certificate {
        node: node.map(|node| format!("n{node}")),
        dir: text(dir),
        authority: text(&files.ca),
        certificate: text(&files.certificate),
        key: text(&files.key),
    }
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

fn render(made: &CreatedCerts, style: &Style) -> String {
    let Authority { certificate, key, created } = &made.authority;
    let certificate = clean(certificate);
    let key = clean(key);
    let mut out = if *created {
        let warning = style.paint(Tone::Warning, "it can sign node certificates, so do not copy it to any node");
        format!("authority created: {certificate}\n  key {key}: {warning}\n")
    } else {
        format!("authority used: {certificate}\n")
    };
    for Certificate { node, dir, .. } in &made.nodes {
        let who = node.as_deref().unwrap_or("any node");
        out.push_str(&format!("certificate for {who} created in {}\n", clean(dir)));
    }
    let how = "On each machine: copy the node's folder there, and set `peer.tls = \"require\"` and `peer.certs` to it.\n\
               For HTTPS: set `tls_cert` to its node.pem and `tls_key` to its node-key.pem, under `ingress` and `admin`.";
    out.push_str(&format!("{}\n", style.paint(Tone::Faint, how)));
    out
}
