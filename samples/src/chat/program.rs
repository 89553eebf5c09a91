//! The chat program: a node with the usual settings, and the web page on the ingress and on a port of its own.

use std::process::ExitCode;
use std::sync::mpsc;

use super::{server, web};

/// The environment variable for the page's second address.
const PAGE_ADDRESS: &str = "CHAT_PAGE";

/// Runs the program, like [`abide::ServerBuilder::serve`]. If the second address cannot be bound, only the ingress
/// serves the page.
pub fn serve() -> ExitCode {
    let address = std::env::var_os(PAGE_ADDRESS).map(|address| address.to_string_lossy().parse());
    let Ok(address) = address.transpose() else {
        eprintln!("{PAGE_ADDRESS} must be an address such as 127.0.0.1:3000");
        return ExitCode::from(2);
    };
    let (report_port, second_port) = mpsc::channel();
    server()
        .router(move |node| {
            let _ = report_port.send(web::serve_second_port(node, address));
            web::pages()
        })
        .hint(move |node| {
            let url = node.ingress_url();
            let page = match second_port.try_recv().expect("the router is built before the node is ready") {
                Ok(address) => format!("http://{address} and {url}"),
                Err(error) => format!("{url} (no second port: {error}; set {PAGE_ADDRESS} to a free address)"),
            };
            format!(
                "page     {page}\n\n\
                 This sample has no login. Anyone who reaches it can read all rooms and take any name.\n\n\
                 Open the page, or try:\n  \
                 curl {url}/Room/lobby/join --json '\"ada\"'\n  \
                 curl {url}/Room/lobby/join --json '\"bob\"'\n  \
                 curl {url}/Room/lobby/say --json '{{\"from\":\"ada\",\"text\":\"hello\"}}'\n  \
                 curl {url}/Inbox/bob/read -X POST"
            )
        })
        .serve()
}
