//! A fake server that returns prepared responses and records requests, and helpers that run the command against it.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Output, Stdio};
use std::sync::{Arc, Mutex};

use serde_json::Value;
use tokio::net::TcpSocket;

/// `GET /path?query` and its body.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ReceivedRequest {
    pub(crate) line: String,
    pub(crate) body: Value,
    /// The body before parsing, with all its digits.
    pub(crate) raw: String,
    pub(crate) token: Option<String>,
}

type Answers = Vec<(&'static str, u16, String)>;

pub(crate) struct FakeServer {
    pub(crate) addr: SocketAddr,
    asked: Arc<Mutex<Vec<ReceivedRequest>>>,
}

impl FakeServer {
    /// Responds with the first of `answers` that is a prefix of `METHOD /path?query`, or with 404.
    pub(crate) fn start(answers: &[(&'static str, u16, &str)]) -> Self {
        Self::serve(answers, false)
    }

    /// Responds to one request with each of `answers`, in their order.
    pub(crate) fn scripted(answers: &[(&'static str, u16, &str)]) -> Self {
        Self::serve(answers, true)
    }

    fn serve(answers: &[(&'static str, u16, &str)], is_scripted: bool) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let asked = Arc::new(Mutex::new(Vec::new()));
        let remembered = Arc::clone(&asked);
        let mut answers: Answers =
            answers.iter().map(|(line, status, body)| (*line, *status, (*body).to_owned())).collect();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                answer(stream.unwrap(), &answers, &remembered);
                if is_scripted {
                    answers.remove(0);
                }
            }
        });
        Self { addr, asked }
    }

    /// Returns the requests received so far.
    pub(crate) fn requests(&self) -> Vec<ReceivedRequest> {
        self.asked.lock().unwrap().clone()
    }

    /// Returns the request lines received so far.
    pub(crate) fn lines(&self) -> Vec<String> {
        self.requests().into_iter().map(|asked| asked.line).collect()
    }

    /// Builds a command that uses this server for both listeners and ignores the test's environment.
    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = bare(args);
        command.env("ABIDE_ADMIN", format!("http://{}/", self.addr)).env("ABIDE_INGRESS", self.addr.to_string());
        command
    }

    pub(crate) fn run(&self, args: &[&str]) -> CommandOutput {
        CommandOutput::of(&mut self.command(args))
    }
}

/// Returns an address that refuses connections. The socket keeps other tests from listening on it.
pub(crate) fn refusing_address() -> (SocketAddr, TcpSocket) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    (socket.local_addr().unwrap(), socket)
}

/// The command without a server.
pub(crate) fn bare(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_abide"));
    command.args(args).stdin(Stdio::null());
    for name in [
        "ABIDE_ADMIN",
        "ABIDE_INGRESS",
        "ABIDE_TOKEN",
        "ABIDE_TOKEN_FILE",
        "ABIDE_CA",
        "HOME",
        "XDG_CONFIG_HOME",
        "COLUMNS",
        "VISUAL",
        "EDITOR",
        "NO_COLOR",
    ] {
        command.env_remove(name);
    }
    command
}

/// The exit code and output of a command.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl CommandOutput {
    pub(crate) fn of(command: &mut Command) -> Self {
        let Output { status, stdout, stderr } = command.output().unwrap();
        Self {
            code: status.code().unwrap(),
            out: String::from_utf8(stdout).unwrap(),
            err: String::from_utf8(stderr).unwrap(),
        }
    }

    /// Parses standard output as one JSON document.
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

fn answer(mut stream: TcpStream, answers: &Answers, remembered: &Mutex<Vec<ReceivedRequest>>) {
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    let mut first = String::new();
    reader.read_line(&mut first).unwrap();
    let mut length = 0;
    let mut token = None;
    loop {
        let mut header = String::new();
        reader.read_line(&mut header).unwrap();
        if header.trim().is_empty() {
            break;
        }
        token = token.or(header.trim().strip_prefix("authorization: Bearer ").map(str::to_owned));
        if let Some(value) = header.to_ascii_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().unwrap();
        }
    }
    let mut body = vec![0; length];
    // A command that times out may leave its request incomplete.
    if reader.read_exact(&mut body).is_err() {
        return;
    }
    let line = first.rsplit_once(' ').map_or("", |(line, _)| line).to_owned();
    let known = answers.iter().find(|(known, _, _)| line.starts_with(known));
    let (status, text) = known.map_or((404, r#"{"message":"nothing here"}"#), |(_, status, text)| (*status, text));
    let raw = String::from_utf8(body.clone()).unwrap();
    let body = if body.is_empty() { Value::Null } else { serde_json::from_slice(&body).unwrap() };
    remembered.lock().unwrap().push(ReceivedRequest { line, body, raw, token });
    let length = text.len();
    // A probe leaves without reading the body, so both calls may fail.
    let _ = write!(stream, "HTTP/1.1 {status} x\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{text}");
    // A connection that is closed with bytes unread is reset, and the answer may be lost with it.
    let _ = stream.shutdown(Shutdown::Write);
    let _ = std::io::copy(&mut reader, &mut std::io::sink());
}
