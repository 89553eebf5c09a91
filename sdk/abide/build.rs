//! Stamps the version with its commit. This happens in the top library crate, so a new commit rebuilds little.

#[path = "build/commit.rs"]
mod commit;

use std::env;
use std::path::PathBuf;

fn main() {
    println!("cargo::rerun-if-env-changed=ABIDE_COMMIT");
    let package = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").expect("Cargo sets this variable"));
    let mut version = env::var("CARGO_PKG_VERSION").expect("Cargo sets this variable");
    match commit::find(&package, &env::var("ABIDE_COMMIT").unwrap_or_default()) {
        Ok(Some(commit)) => {
            version = format!("{version} ({})", commit.id);
            for path in commit.watched {
                println!("cargo::rerun-if-changed={}", path.display());
            }
        }
        Ok(None) => {}
        Err(message) => println!("cargo::error={message}"),
    }
    println!("cargo::rustc-env=STAMPED_VERSION={version}");
}
