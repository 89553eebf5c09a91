//! Keeps a static glibc from loading the name plug-ins of another glibc.
//!
//! A plug-in in `nsswitch.conf`, such as `myhostname`, loads the host's `libc.so.6` into the process. The two copies
//! share private structures, so the process dies with SIGFPE if their layouts differ. Hosts with the program's own
//! version keep their plug-ins.
//!
//! `tests/package/lookups.sh` compiles this file alone, so it uses only the standard library.

use std::ffi::{CStr, CString, c_char, c_int};
use std::fs;

/// The first glibc 2.x that contains the sources `files` and `dns`. An older one finds no name without plug-ins.
const BUILT_IN_MINOR_MIN: u32 = 34;

/// The databases besides `hosts` that libraries read, for example to find a home folder or a port.
const FILE_DATABASES: [&CStr; 7] =
    [c"passwd", c"group", c"initgroups", c"shadow", c"services", c"protocols", c"networks"];

unsafe extern "C" {
    fn gnu_get_libc_version() -> *const c_char;
    fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
}

/// Runs before `main`, because a program may look up names or start threads before it starts a node.
#[used]
#[unsafe(link_section = ".init_array")]
static AT_START: extern "C" fn() = exclude_foreign_plug_ins;

extern "C" fn exclude_foreign_plug_ins() {
    if !cfg!(target_feature = "crt-static") {
        return;
    }
    // SAFETY: The function returns a constant C string.
    let version = unsafe { CStr::from_ptr(gnu_get_libc_version()) }.to_string_lossy();
    let minor = version.split('.').nth(1).and_then(|minor| minor.parse::<u32>().ok());
    if minor.is_some_and(|minor| minor < BUILT_IN_MINOR_MIN) || host_has_glibc(&version) {
        return;
    }
    // These calls also stop glibc from reloading the file, so a plug-in that is installed later stays unused.
    for database in FILE_DATABASES {
        configure(database, c"files");
    }
    let settings = fs::read("/etc/nsswitch.conf").unwrap_or_default();
    if let Some(sources) = replace_host_sources(&String::from_utf8_lossy(&settings)) {
        configure(c"hosts", &sources);
    }
}

fn configure(database: &CStr, sources: &CStr) {
    // SAFETY: Both arguments are C strings, and glibc keeps neither. No lookup is in flight before `main`.
    unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
}

/// Searches the library's file for its banner, because loading the library may already end the process.
fn host_has_glibc(version: &str) -> bool {
    let multiarch = format!("/lib/{}-linux-gnu", std::env::consts::ARCH);
    let folders = [multiarch.as_str(), "/lib64", "/lib"];
    let library = folders.iter().find_map(|folder| fs::read(format!("{folder}/libc.so.6")).ok());
    let banner = format!("release version {version}.");
    // The banner follows the code, so a search from the end is shorter.
    library.is_some_and(|bytes| bytes.windows(banner.len()).rev().any(|window| window == banner.as_bytes()))
}

/// Returns the built-in sources of host names in the order of `settings`, or `None` if they name no plug-in.
fn replace_host_sources(settings: &str) -> Option<CString> {
    let line = settings.lines().rev().find_map(|line| line.trim_start().strip_prefix("hosts"))?;
    // Brackets enclose actions, such as `[NOTFOUND=return]`.
    let names = line.trim_start_matches([':', ' ', '\t']).split(['[', ']']).step_by(2).flat_map(str::split_whitespace);
    let mut sources = Vec::new();
    let mut has_plug_in = false;
    for name in names {
        has_plug_in |= !matches!(name, "files" | "dns");
        for built_in in ["files", "dns"] {
            // systemd-resolved uses both sources, so its hosts may list neither.
            if (name == built_in || name == "resolve") && !sources.contains(&built_in) {
                sources.push(built_in);
            }
        }
    }
    if sources.is_empty() {
        sources.push("files");
    }
    CString::new(sources.join(" ")).ok().filter(|_| has_plug_in)
}
