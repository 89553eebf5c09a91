//! Finds the section of a service in the files of libpq.

use std::path::PathBuf;
use std::{env, fs, io};

/// Returns the lines of `service` in the user's file, or else in that of the system.
pub(super) fn find(service: &str) -> io::Result<Option<Vec<String>>> {
    let path = |variable: &str| env::var_os(variable).map(PathBuf::from);
    let own = path("PGSERVICEFILE").or_else(|| Some(path("HOME")?.join(".pg_service.conf")).filter(|it| it.exists()));
    let shared = path("PGSYSCONFDIR").map(|folder| folder.join("pg_service.conf")).filter(|it| it.exists());
    let heading = format!("[{service}]");
    for file in own.into_iter().chain(shared) {
        let text = abide_model::text::decode(&fs::read(file)?)?;
        let mut lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        if lines.any(|line| line.starts_with(&heading)) {
            return Ok(Some(lines.take_while(|line| !line.starts_with('[')).map(str::to_owned).collect()));
        }
    }
    Ok(None)
}
