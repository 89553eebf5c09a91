//! Follows four guides of the manual against the tour program, and other pages against their samples.
//!
//! | block | check |
//! |---|---|
//! | `rust` | its lines are in the page's module or in `main.rs` |
//! | `js` | it is saved under the name in the line before it |
//! | `sh` | each line runs, and prints the text of its comment; `…` matches anything |
//! | `text` | the last command that ends with `&` prints it |

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const START: &str = "cargo run -p samples --bin ";
const PROGRAMS: [(&str, &str); 8] = [
    ("bank", env!("CARGO_BIN_EXE_bank")),
    ("chat", env!("CARGO_BIN_EXE_chat")),
    ("checkout", env!("CARGO_BIN_EXE_checkout")),
    ("greeter", env!("CARGO_BIN_EXE_greeter")),
    ("reminders", env!("CARGO_BIN_EXE_reminders")),
    ("signup", env!("CARGO_BIN_EXE_signup")),
    ("tour", env!("CARGO_BIN_EXE_tour")),
    ("trouble", env!("CARGO_BIN_EXE_trouble")),
];
const PATIENCE: Duration = Duration::from_secs(120);

/// A background command. Dropping it kills the process.
struct Job {
    child: Child,
    output: PathBuf,
}

impl Job {
    fn start(mut command: Command, output: PathBuf) -> Self {
        Self { child: command.stdout(File::create(&output).unwrap()).spawn().unwrap(), output }
    }

    fn output(&self) -> String {
        fs::read_to_string(&self.output).unwrap()
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A reader's terminal. The node listens on free ports, so `addresses` maps the page's addresses to the actual ones.
struct Terminal {
    job: Option<Job>,
    node: Option<Job>,
    addresses: Vec<(&'static str, String)>,
    variables: Vec<(String, String)>,
    folder: tempfile::TempDir,
}

impl Terminal {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        Self { job: None, node: None, addresses: Vec::new(), variables: Vec::new(), folder }
    }

    fn localize(&self, text: &str) -> String {
        self.addresses.iter().fold(text.to_owned(), |text, (shown, actual)| text.replace(shown, actual))
    }

    fn shell(&self, line: &str) -> Command {
        let path = format!("{}/.bin:{}", node_modules().display(), std::env::var("PATH").unwrap());
        let mut command = Command::new("bash");
        command.arg("-c").arg(self.localize(line)).current_dir(&self.folder).env("PATH", path);
        command.envs(self.variables.clone());
        command
    }

    fn start_node(&mut self, sample: &str, flags: &str) {
        let (_, program) = PROGRAMS.into_iter().find(|(name, _)| *name == sample).unwrap();
        let mut command = Command::new(program);
        // A sample would write to the developer's own database.
        command.env_remove("DATABASE_URL");
        command.args(flags.split(' ')).current_dir(&self.folder);
        command.envs(["ABIDE_INGRESS", "ABIDE_ADMIN", "ABIDE_PEER", "CHAT_PAGE"].map(|name| (name, "127.0.0.1:0")));
        let node = self.node.insert(Job::start(command, self.folder.path().join("node.out")));
        wait_for(sample, "…curl…", || node.output());
        let output = node.output();
        let address = |name| output.lines().find(|line| line.starts_with(name)).unwrap().rsplit('/').next().unwrap();
        self.addresses =
            vec![("localhost:8080", address("ingress").into()), ("localhost:9070", address("admin").into())];
    }

    fn run(&mut self, line: &str) {
        let (line, expected) =
            line.split_once("  # ").map_or((line, "…"), |(line, comment)| (line.trim_end(), comment));
        if let Some(rest) = line.strip_prefix(START) {
            let (sample, flags) = rest.split_once(" -- ").unwrap();
            self.start_node(sample, flags);
        } else if let Some((name, _)) = line.split_once("=$(").filter(|(name, _)| !name.contains(' ')) {
            let output = self.shell(&format!("{line}; printf %s \"${name}\"")).output().unwrap();
            assert!(!output.stdout.is_empty(), "`{line}`: {output:?}");
            self.variables.push((name.to_owned(), String::from_utf8(output.stdout).unwrap()));
        } else if line == "kill %%" {
            self.job.take().unwrap();
        } else if let Some(package) = line.strip_prefix("npm install ") {
            assert!(node_modules().join(package).exists(), "`ops/ci/sdks.sh` does not install {package}");
            std::os::unix::fs::symlink(node_modules(), self.folder.path().join("node_modules")).unwrap();
        } else if let Some(line) = line.strip_suffix(" &") {
            let job = Job::start(self.shell(&format!("exec {line}")), self.folder.path().join("job.out"));
            // Like a reader, the test types the next command after the first output.
            wait_for(line, "true", || (!job.output().is_empty()).to_string());
            self.job = Some(job);
        } else {
            // Without an expected output, only the status can reveal a refused request.
            let script = if expected == "…" { line.replace("curl ", "curl --fail ") } else { line.to_owned() };
            let print = || {
                let output = self.shell(&script).output().unwrap();
                assert!(output.status.success(), "`{line}`: {output:?}");
                String::from_utf8(output.stdout).unwrap()
            };
            if line.contains("--json") || line.contains("-X") {
                let output = print();
                assert!(matches(&output, expected), "`{line}` prints `{output}`, not `{expected}`");
            } else {
                // A read may come before the effect of an earlier send.
                wait_for(line, expected, print);
            }
        }
    }
}

fn node_modules() -> PathBuf {
    Path::new(ROOT).join("services/typescript/node_modules")
}

fn wait_for(command: &str, expected: &str, mut output: impl FnMut() -> String) {
    let begun = Instant::now();
    loop {
        let output = output();
        if matches(&output, expected) {
            return;
        }
        assert!(begun.elapsed() < PATIENCE, "`{command}` prints `{output}`, not `{expected}`");
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn words(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Compares without regard to the kind of white space.
fn matches(text: &str, pattern: &str) -> bool {
    let (text, pattern) = (words(text), words(pattern));
    let Some((start, pattern)) = pattern.split_once('…') else { return text == pattern };
    let (middle, end) = pattern.rsplit_once('…').unwrap_or(("", pattern));
    let rest = text.strip_prefix(start).and_then(|rest| rest.strip_suffix(end));
    rest.and_then(|rest| middle.split('…').try_fold(rest, |rest, part| Some(rest.split_once(part)?.1))).is_some()
}

fn follow(page: &str) {
    let read = |path: String| fs::read_to_string(Path::new(ROOT).join(path)).unwrap();
    let text = read(format!("../ops/manual/src/guides/{page}.md"));
    if text.contains("```js") && !node_modules().exists() {
        assert!(std::env::var_os("CI").is_none(), "`ops/ci/sdks.sh` has not run");
        return eprintln!("{page}: SKIPPED; `ops/ci/sdks.sh` installs Node.js");
    }
    let sources = [format!("src/tour/{page}.rs"), "tests/tour/main.rs".into(), "tests/guides/limits.rs".into()];
    let compiled = words(&sources.map(read).concat());
    let mut terminal = Terminal::new();
    let pieces: Vec<_> = text.split("```").collect();
    for [before, block] in pieces.as_chunks().0 {
        match block.split_once('\n').unwrap() {
            ("rust", code) => assert!(compiled.contains(&words(code)), "this code is not compiled:\n{code}"),
            ("js", code) => {
                let name = before.rsplit('`').nth(1).unwrap();
                fs::write(terminal.folder.path().join(name), terminal.localize(code)).unwrap();
            }
            ("sh", lines) => lines.lines().for_each(|line| terminal.run(line)),
            ("text", expected) => wait_for("the job", expected, || terminal.job.as_ref().unwrap().output()),
            (language, _) => panic!("no check for a block of `{language}`"),
        }
    }
    assert!(terminal.node.is_some(), "the page does not start the program");
}

fn shell_blocks(text: &str) -> impl Iterator<Item = &str> {
    text.split("```sh\n").skip(1).map(|rest| rest.split_once("```").unwrap().0)
}

#[test]
fn matches_with_other_text_is_false() {
    assert!(matches("a\n b c d", "a b…d") && matches("abc", "…b…") && matches("", "…"));
    assert!(!matches("ab", "a") && !matches("a", "a…a") && !matches("abc", "…c…b…"));
}

#[test]
fn collections_page_runs_as_written() {
    follow("collections");
}

#[test]
fn watching_page_runs_as_written() {
    follow("watching");
}

#[test]
fn streams_page_runs_as_written() {
    follow("streams");
}

#[test]
fn limits_page_runs_as_written() {
    follow("limits");
}

#[test]
fn samples_page_runs_as_written() {
    let page = include_str!("../../../ops/manual/src/start/samples.md");
    for section in page.split("\n## ").filter(|section| section.contains("\ncurl ")) {
        let mut terminal = Terminal::new();
        // The commands for a cluster need fixed ports.
        for line in shell_blocks(section).filter(|block| !block.contains("--join")).flat_map(str::lines) {
            terminal.run(line);
        }
        assert!(terminal.node.is_some(), "this section starts no program: {section}");
    }
}

#[test]
fn bank_requests_on_other_pages_succeed() {
    let mut terminal = Terminal::new();
    terminal.start_node("bank", "--data bank-data");
    for page in [
        include_str!("../../../README.md"),
        include_str!("../../../ops/manual/src/reference/ingress.md"),
        include_str!("../../../ops/manual/src/reference/restate.md"),
    ] {
        for line in shell_blocks(page).flat_map(str::lines).filter(|line| line.starts_with("curl ")) {
            terminal.run(&line.replace("127.0.0.1", "localhost"));
        }
    }
}
