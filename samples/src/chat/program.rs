//! The chat program: a node with the usual settings, and the web page on a port of its own.

use std::process::ExitCode;

use super::{server, web};

/// The environment variable for the page's address.
const PAGE_ADDRESS: &str = "CHAT_PAGE";

/// Runs the program, like [`abide::ServerBuilder::serve`]. If the page's address cannot be bound, the node runs without the page.
#[must_use]
pub fn serve() -> ExitCode {
    let address = std::env::var_os(PAGE_ADDRESS).map(|address| address.to_string_lossy().parse());
    let Ok(address) = address.transpose() else {
        eprintln!("{PAGE_ADDRESS} must be an address such as 127.0.0.1:3000");
        return ExitCode::from(2);
    };
    server()
        // `serve` passes the running node to this closure only, so the page starts here.
        .hint(move |node| {
            let page = match web::start(node, address) {
                Ok(address) => format!("http://{address}"),
                Err(error) => format!("not served: {error}; set {PAGE_ADDRESS} to a free address"),
            };
            let url = node.ingress_url();
            format!(
                "page     {page}\n\nOpen the page, or try:\n  \
                 curl {url}/Room/lobby/join --json '\"ada\"'\n  \
                 curl {url}/Room/lobby/join --json '\"bob\"'\n  \
                 curl {url}/Room/lobby/say --json '{{\"from\":\"ada\",\"text\":\"hello\"}}'\n  \
                 curl {url}/Inbox/bob/read -X POST"
            )
        })
        .serve()
}
