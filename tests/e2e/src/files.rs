//! Copies and compares folders.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Returns the content of each file under `folder`, with `None` for directories.
#[must_use]
pub fn snapshot(folder: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut found = BTreeMap::new();
    let mut open = vec![folder.to_path_buf()];
    while let Some(path) = open.pop() {
        if path.is_dir() {
            open.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            found.insert(path, None);
        } else if path.exists() {
            let content = fs::read(&path).unwrap();
            found.insert(path, Some(content));
        }
    }
    found
}

/// Returns the bytes of a data file, followed by the content of its compressed rows and entries.
#[must_use]
pub fn searchable(content: &[u8]) -> Vec<u8> {
    const ZEROS: [u8; 4096] = [0; 4096];
    // Journals end in many megabytes of zeros.
    let unused = content.rchunks(ZEROS.len()).take_while(|block| **block == ZEROS).count() * ZEROS.len();
    let used = &content[..content.len() - unused];
    [used, &abide_storage::decompress_embedded(used)].concat()
}

pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
    fs::set_permissions(to, fs::metadata(from).unwrap().permissions()).unwrap();
}
