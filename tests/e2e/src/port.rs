//! Ports for programs that cannot report the port that they have bound.

use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};

/// Linux assigns ports from 32,768 on, so no listener on port 0 and no connection takes one of these.
const PORTS: Range<u32> = 24_000..32_000;
/// The distance between the first ports of test processes with consecutive ids.
const PROCESS_SPACING: u32 = 499;

/// Returns an unused port that no other test of this process gets.
///
/// A port that the system has chosen is free again as soon as its listener closes. Another test could take it while
/// the program starts or restarts, and would then answer in the program's place.
#[must_use]
pub fn free_port() -> u16 {
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    let first = std::process::id().wrapping_mul(PROCESS_SPACING);
    let count = PORTS.end - PORTS.start;
    let candidates = (0..count).map(|_| first.wrapping_add(TAKEN.fetch_add(1, Ordering::Relaxed)));
    let mut ports = candidates.map(|number| u16::try_from(PORTS.start + number % count).unwrap());
    ports.find(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok()).expect("a port is free")
}
