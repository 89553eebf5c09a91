//! Keeps a static glibc from loading name plug-ins that end the process.
//!
//! A plug-in in `nsswitch.conf`, such as `myhostname`, loads the host's `libc.so.6` into the process. The two copies
//! share private structures, so most pairs of versions crash. In other pairs, only some plug-ins work: 2.36 runs the
//! Avahi plug-in of 2.43, but not its `myhostname`. On a host with another version, a child process tries each one.
//!
//! `tests/package/lookups.sh` compiles this file alone, so it uses only the standard library.

use std::collections::BTreeSet;
use std::ffi::{CStr, CString, c_char, c_int, c_uint, c_void};
use std::io::{self, Read as _, Write as _};
use std::net::ToSocketAddrs as _;
use std::os::unix::net::UnixStream;
use std::time::Duration;
use std::{fs, ptr};

/// The first glibc 2.x that contains the sources `files` and `dns`. An older one finds no name without plug-ins.
const BUILT_IN_MINOR_MIN: u32 = 34;

/// The databases that libraries may read, for example to find a home folder or a port.
const FILE_DATABASES: [&CStr; 6] = [c"group", c"initgroups", c"shadow", c"services", c"protocols", c"networks"];

/// The socket of nscd, the version of its protocol, and its requests for a user and for the addresses of a host.
const NSCD_SOCKET: &str = "/var/run/nscd/socket";
const NSCD_VERSION: i32 = 2;
const NSCD_USER_BY_ID: i32 = 1;
const NSCD_ADDRESSES: i32 = 14;
/// The second number of a response if nscd does not serve the database.
const NSCD_DISABLED: i32 = -1;

/// Seconds after which a plug-in counts as hung. Each trial delays the start of the program.
const TRIAL_SECONDS_MAX: c_uint = 2;

/// SIGILL, SIGABRT, SIGBUS, SIGFPE, SIGSEGV and SIGALRM.
const TRIAL_END_SIGNALS: [c_int; 6] = [4, 6, 7, 8, 11, 14];

const STANDARD_ERROR: c_int = 2;

unsafe extern "C" {
    fn gnu_get_libc_version() -> *const c_char;
    fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
    fn fork() -> c_int;
    fn waitpid(child: c_int, status: *mut c_int, options: c_int) -> c_int;
    fn signal(number: c_int, handler: extern "C" fn(c_int) -> !) -> usize;
    fn close(descriptor: c_int) -> c_int;
    fn getpwuid(user: c_uint) -> *mut c_void;
    safe fn getuid() -> c_uint;
    safe fn alarm(seconds: c_uint) -> c_uint;
    safe fn _exit(status: c_int) -> !;
}

/// Runs before `main`, because a program may look up names or start threads before it starts a node.
#[used]
#[unsafe(link_section = ".init_array")]
static AT_START: extern "C" fn() = exclude_failing_plug_ins;

extern "C" fn exclude_failing_plug_ins() {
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
        configure(database, "files");
    }
    let settings = fs::read("/etc/nsswitch.conf").unwrap_or_default();
    let settings = String::from_utf8_lossy(&settings);
    // nscd runs all plug-ins in its own process, but glibc stops asking it for a configured database.
    if !nscd_serves(NSCD_ADDRESSES, c"localhost").unwrap_or(false) {
        keep_working_sources(&settings, c"hosts", || drop("localhost:0".to_socket_addrs()));
    }
    if !nscd_serves(NSCD_USER_BY_ID, c"0").unwrap_or(false) {
        configure(c"passwd", "files");
        keep_working_sources(&settings, c"passwd", || {
            // SAFETY: The trial has one thread, and does not read the result.
            unsafe { getpwuid(getuid()) };
        });
    }
}

fn nscd_serves(request: i32, key: &CStr) -> io::Result<bool> {
    let mut socket = UnixStream::connect(NSCD_SOCKET)?;
    socket.set_read_timeout(Some(Duration::from_secs(TRIAL_SECONDS_MAX.into())))?;
    let key = key.to_bytes_with_nul();
    let header = [NSCD_VERSION, request, i32::try_from(key.len()).map_err(io::Error::other)?].map(i32::to_ne_bytes);
    socket.write_all(&[header.as_flattened(), key].concat())?;
    let mut response = [[0; 4]; 2];
    socket.read_exact(response.as_flattened_mut())?;
    let [version, found] = response.map(i32::from_ne_bytes);
    Ok(version == NSCD_VERSION && found != NSCD_DISABLED)
}

fn configure(database: &CStr, sources: &str) {
    let Ok(sources) = CString::new(sources) else { return };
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

/// Gives `database` its sources from `settings`, except for the plug-ins in which `look_up` crashes or hangs.
fn keep_working_sources(settings: &str, database: &CStr, look_up: fn()) {
    const SEPARATORS: [char; 3] = [':', ' ', '\t'];
    let name = database.to_string_lossy();
    let mut lines = settings.lines().filter_map(|line| line.trim_start().strip_prefix(&*name));
    let Some(line) = lines.rfind(|rest| rest.starts_with(SEPARATORS)) else { return };
    let line = line.trim_start_matches(SEPARATORS);
    // Brackets enclose actions, such as `[NOTFOUND=return]`.
    let listed = Vec::from_iter(line.split(['[', ']']).step_by(2).flat_map(str::split_whitespace));
    let mut working = Vec::new();
    for &source in &listed {
        if matches!(source, "files" | "dns") || survives_trial(database, source, look_up) {
            working.push(source);
        } else if source == "resolve" {
            // systemd-resolved uses both sources, so its hosts may list neither.
            working.extend(["files", "dns"]);
        }
    }
    if working == listed {
        return configure(database, line);
    }
    let mut seen = BTreeSet::new();
    working.retain(|source| seen.insert(*source));
    if working.is_empty() {
        working.push("files");
    }
    // The actions are omitted, because they may rely on a dropped source.
    configure(database, &working.join(" "));
}

/// Returns whether `look_up` returns in a child process that has only this plug-in.
fn survives_trial(database: &CStr, plug_in: &str, look_up: fn()) -> bool {
    // A pipe carries the result, because a process that ignores SIGCHLD receives no exit status.
    let Ok((mut reader, mut writer)) = io::pipe() else { return false };
    // SAFETY: The process has one thread before `main`, so the child inherits no held lock.
    let child = unsafe { fork() };
    if child == 0 {
        // A failed trial leaves no core dump and no message.
        for number in TRIAL_END_SIGNALS {
            // SAFETY: `_exit` is safe in a signal handler.
            unsafe { signal(number, _exit) };
        }
        // SAFETY: No value in the child owns the descriptor.
        unsafe { close(STANDARD_ERROR) };
        alarm(TRIAL_SECONDS_MAX);
        configure(database, plug_in);
        look_up();
        let _ = writer.write_all(&[0]);
        _exit(0);
    }
    drop(writer);
    if child > 0 {
        // SAFETY: The status may be null.
        unsafe { waitpid(child, ptr::null_mut(), 0) };
    }
    reader.read_exact(&mut [0]).is_ok()
}
