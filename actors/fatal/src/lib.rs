//! Delays the end of a process, so that another thread can report its cause.
//!
//! A stack overflow, a double panic and a failed allocation all call `abort`, which raises SIGABRT on the guilty
//! thread. The handler sends that thread's id through a socket and waits for the reply. `exit` and the signals of
//! faulty instructions do the same. The handlers use only functions that POSIX lists as async-signal-safe.
//!
//! This is the only crate of the workspace with `unsafe` code. The safe interfaces of signal crates can neither
//! identify the thread nor hold it.
//!
//! In a static build, the crate also prevents a crash in the host's name plug-ins.

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod name_service;

use std::ffi::{c_int, c_void};
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixStream;
use std::ptr;
use std::sync::OnceLock;

/// Longest delay of the end. The guilty thread may hold a lock that the report needs.
pub const DELAY_MS_MAX: u16 = 2_000;

const SIGNALS: [c_int; 5] = [libc::SIGABRT, libc::SIGSEGV, libc::SIGBUS, libc::SIGILL, libc::SIGFPE];
/// Stands for `exit` in place of a signal.
const EXIT: c_int = 0;
const SIGNAL_STACK_BYTES: usize = 128 << 10;

static HOOKS: OnceLock<Hooks> = OnceLock::new();

struct Hooks {
    socket: UnixStream,
    /// A forked child inherits the handlers, and must not report.
    process: u32,
    previous: [libc::sigaction; SIGNALS.len()],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeathKind {
    Abort,
    Exit,
    /// A faulty instruction. Memory may be corrupt, so the process must end at once.
    Fault,
}

#[derive(Clone, Copy, Debug)]
pub struct Death {
    /// The [`current_thread`] of the thread that ends the process.
    pub thread: usize,
    pub kind: DeathKind,
}

/// Receives the reports of dying threads.
pub struct Deaths(UnixStream);

impl Deaths {
    /// Installs the handlers for the rest of the process. Returns `None` if they are installed already.
    pub fn intercept() -> io::Result<Option<Self>> {
        let (socket, receiver) = UnixStream::pair()?;
        if HOOKS.set(Hooks { socket, process: std::process::id(), previous: SIGNALS.map(action_of) }).is_err() {
            return Ok(None);
        }
        for signal in SIGNALS {
            let mut action = action_of(signal);
            action.sa_sigaction = on_signal as *const () as usize;
            // An overflow leaves no room on the thread's own stack.
            action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
            // SAFETY: `on_signal` has the signature that `SA_SIGINFO` requires.
            unsafe { libc::sigaction(signal, &raw const action, ptr::null_mut()) };
        }
        // SAFETY: `on_exit` lives as long as the program, and neither unwinds nor calls `exit`.
        unsafe { libc::atexit(on_exit) };
        Ok(Some(Self(receiver)))
    }

    /// Blocks until a thread ends the process. It does not allocate.
    pub fn wait(&self) -> io::Result<Death> {
        let mut words = [[0; size_of::<usize>()]; 2];
        (&self.0).read_exact(words.as_flattened_mut())?;
        let [thread, signal] = words.map(usize::from_ne_bytes);
        let kind = match signal as c_int {
            EXIT => DeathKind::Exit,
            libc::SIGABRT => DeathKind::Abort,
            _ => DeathKind::Fault,
        };
        Ok(Death { thread, kind })
    }

    /// Lets the process end.
    pub fn release(&self) {
        // After an error, the process ends at the deadline.
        let _ = (&self.0).write_all(&[0]);
    }
}

/// A stack for the signal handlers of one thread. An overflow nests SIGABRT in SIGSEGV, and the standard library's stack
/// barely holds two frames with wide vector registers.
pub struct SignalStack {
    /// Its pointer also keeps this value on its thread.
    stack: libc::stack_t,
    _memory: Vec<u8>,
}

impl SignalStack {
    /// Replaces the signal stack of the current thread. After the drop, the thread has none.
    #[must_use]
    pub fn install() -> Self {
        let mut memory = Vec::<u8>::with_capacity(SIGNAL_STACK_BYTES);
        let stack = libc::stack_t { ss_sp: memory.as_mut_ptr().cast(), ss_flags: 0, ss_size: SIGNAL_STACK_BYTES };
        // SAFETY: Nothing else uses the memory, and `drop` disables the stack before it is freed.
        unsafe { libc::sigaltstack(&raw const stack, ptr::null_mut()) };
        Self { stack, _memory: memory }
    }
}

impl Drop for SignalStack {
    fn drop(&mut self) {
        self.stack.ss_flags = libc::SS_DISABLE;
        // SAFETY: The call only reads its argument. It fails only inside a signal handler, and none drops this value.
        unsafe { libc::sigaltstack(&raw const self.stack, ptr::null_mut()) };
    }
}

/// Returns a number that no other running thread of this process has.
#[must_use]
pub fn current_thread() -> usize {
    // SAFETY: The function has no preconditions.
    unsafe { libc::pthread_self() as usize }
}

fn action_of(signal: c_int) -> libc::sigaction {
    // SAFETY: Zeroes are a valid `sigaction`, and the call only writes to it.
    unsafe {
        let mut action = std::mem::zeroed();
        libc::sigaction(signal, ptr::null(), &raw mut action);
        action
    }
}

extern "C" fn on_exit() {
    report(EXIT);
}

extern "C" fn on_signal(signal: c_int, info: *mut libc::siginfo_t, context: *mut c_void) {
    let (Some(hooks), Some(index)) = (HOOKS.get(), SIGNALS.iter().position(|known| *known == signal)) else { return };
    // SAFETY: The kernel passes a valid `info`. It has a sender unless the kernel itself raised the signal.
    let is_own = unsafe { (*info).si_code > 0 || (*info).si_pid() as u32 == hooks.process };
    if signal == libc::SIGABRT && is_own {
        report(signal);
    }
    let previous = &hooks.previous[index];
    let handler = previous.sa_sigaction;
    if handler != libc::SIG_DFL && handler != libc::SIG_IGN {
        type WithInfo = extern "C" fn(c_int, *mut libc::siginfo_t, *mut c_void);
        // SAFETY: The address was registered as a handler of this signal, and the flag states its signature.
        unsafe {
            match previous.sa_flags & libc::SA_SIGINFO {
                0 => std::mem::transmute::<usize, extern "C" fn(c_int)>(handler)(signal),
                _ => std::mem::transmute::<usize, WithInfo>(handler)(signal, info, context),
            }
        }
        // Virtual machines recover from their own faults. A handler that gives up restores the default action.
        if action_of(signal).sa_sigaction != libc::SIG_DFL {
            return;
        }
    }
    if signal != libc::SIGABRT && is_own {
        report(signal);
    }
    // SAFETY: Neither call has preconditions. The signal is blocked here, and ends the process after the return.
    unsafe {
        libc::signal(signal, libc::SIG_DFL);
        libc::raise(signal);
    }
}

fn report(signal: c_int) {
    let Some(hooks) = HOOKS.get().filter(|hooks| hooks.process == std::process::id()) else { return };
    let words = [current_thread(), signal as usize];
    let mut reply = libc::pollfd { fd: hooks.socket.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    // SAFETY: The socket stays open, and both pointers refer to local values of the given sizes.
    unsafe {
        libc::write(reply.fd, words.as_ptr().cast(), size_of_val(&words));
        libc::poll(&raw mut reply, 1, DELAY_MS_MAX.into());
    }
}
