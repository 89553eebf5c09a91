//! Finds the commit that this crate is built from.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The location of this crate in its repository.
const PACKAGE_PATH: &str = "sdk/abide";
const SHORT_HASH_LEN: usize = 7;
const OVERRIDE_LEN_MAX: usize = 64;

pub(crate) struct SourceCommit {
    pub(crate) id: String,
    /// Paths that change with the commit. All exist, because a missing one would make Cargo rebuild every time.
    pub(crate) watched: Vec<PathBuf>,
}

/// Returns the commit of the crate in `package`, if it is known. A non-empty `forced` value takes precedence.
pub(crate) fn find(package: &Path, forced: &str) -> Result<Option<SourceCommit>, String> {
    let fixed = |id| SourceCommit { id, watched: Vec::new() };
    let forced = forced.trim();
    if forced.is_empty() {
        return Ok(packaged(package).or_else(|| git_dependency(package)).map(fixed).or_else(|| checkout(package)));
    }
    if forced.len() > OVERRIDE_LEN_MAX || !forced.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c)) {
        return Err(format!("ABIDE_COMMIT must have at most {OVERRIDE_LEN_MAX} letters, digits, `.`, `-` or `_`"));
    }
    Ok(Some(fixed(short_hash(forced).unwrap_or_else(|| forced.to_owned()))))
}

fn packaged(package: &Path) -> Option<String> {
    let info = fs::read_to_string(package.join(".cargo_vcs_info.json")).ok()?;
    short_hash(info.split_once("\"sha1\"")?.1.split('"').nth(1)?)
}

/// Cargo names its checkouts after their commit, so this works without the `git` program.
fn git_dependency(package: &Path) -> Option<String> {
    let root = package.parent()?.parent().filter(|root| root.join(".cargo-ok").exists())?;
    short_hash(root.file_name()?.to_str()?)
}

fn checkout(package: &Path) -> Option<SourceCommit> {
    let git = |args: &[&str]| {
        // Git hooks set these variables, possibly for another repository.
        let mut command = Command::new("git");
        command.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").current_dir(package).args(args);
        let output = command.output().ok().filter(|output| output.status.success())?;
        Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
    };
    // A vendored copy must not report the commit of the repository around it.
    if Path::new(&git(&["rev-parse", "--show-prefix"])?) != Path::new(PACKAGE_PATH) {
        return None;
    }
    let locate = |name: &str| Some(package.join(git(&["rev-parse", "--git-path", name])?));
    let mut watched: Vec<_> =
        ["HEAD", "reftable"].into_iter().filter_map(locate).filter(|path| path.exists()).collect();
    if let Some(branch) = git(&["symbolic-ref", "HEAD"]).and_then(|name| locate(&name)) {
        // A packed branch has no file until its next commit, so watch the folder instead.
        watched.extend(branch.ancestors().find(|path| path.exists()).map(Path::to_path_buf));
    }
    Some(SourceCommit { id: short_hash(&git(&["rev-parse", "HEAD"])?)?, watched })
}

fn short_hash(hash: &str) -> Option<String> {
    hash.get(..SHORT_HASH_LEN).filter(|_| hash.chars().all(|c| c.is_ascii_hexdigit())).map(str::to_owned)
}
