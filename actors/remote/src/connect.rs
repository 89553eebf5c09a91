//! Opens TCP connections. The addresses of a host race (RFC 8305), so a silent one cannot use up the time limit.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::sleep;

use crate::reach::Reach;

/// Time for which an address may stay silent before the next one is tried as well.
const HEAD_START: Duration = Duration::from_millis(250);
/// Silence before the first keepalive probe, and the time between probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// Unanswered probes after which a connection fails.
const PROBES_MAX: u32 = 3;

/// Resolves `host` and connects to an address that `reach` allows. The error omits both arguments, which callers add.
pub(crate) async fn connect(host: &str, port: u16, reach: Reach) -> Result<TcpStream, String> {
    let addresses = lookup_host((host, port)).await.map_err(|error| error.to_string())?;
    let stream = race(host, addresses.collect(), reach, TcpStream::connect).await?;
    let _ = stream.set_nodelay(true);
    if let Err(error) = enable_keepalive(&stream) {
        tracing::debug!(%error, "cannot enable TCP keepalive");
    }
    Ok(stream)
}

/// Makes the connection fail if the other machine disappears. Pings take longer, and HTTP/1.1 has none.
fn enable_keepalive(stream: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(stream);
    let probes = TcpKeepalive::new().with_time(PROBE_INTERVAL).with_interval(PROBE_INTERVAL).with_retries(PROBES_MAX);
    socket.set_tcp_keepalive(&probes)?;
    // TCP sends no probes while data is unacknowledged.
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(PROBE_INTERVAL * (PROBES_MAX + 1)))?;
    Ok(())
}

/// Returns the first connection to an address of `host` that succeeds, or the last error.
async fn race<T, F>(
    host: &str,
    mut addresses: Vec<SocketAddr>,
    reach: Reach,
    dial: impl Fn(SocketAddr) -> F,
) -> Result<T, String>
where
    F: Future<Output = io::Result<T>>,
{
    let is_name = host.parse::<IpAddr>().is_err();
    let explain = move |address: SocketAddr, reason: String| {
        if is_name { format!("{}: {reason}", address.ip()) } else { reason }
    };

    let mut reason = "the host name has no address".to_owned();
    addresses.retain(|address| {
        let Some(refusal) = reach.refusal(address.ip()) else { return true };
        reason = explain(*address, format!("the address is not allowed: {refusal}"));
        false
    });
    let mut pending = FuturesUnordered::new();
    let mut was_ipv6 = None;
    loop {
        if !addresses.is_empty() {
            let other_family = addresses.iter().position(|address| Some(address.is_ipv6()) != was_ipv6);
            let address = addresses.remove(other_family.unwrap_or(0));
            was_ipv6 = Some(address.is_ipv6());
            let dialing = dial(address);
            pending.push(async move { dialing.await.map_err(|error| explain(address, error.to_string())) });
        }
        tokio::select! {
            result = pending.next() => match result {
                Some(Ok(connection)) => return Ok(connection),
                Some(Err(error)) => reason = error,
                None => return Err(reason),
            },
            () = sleep(HEAD_START), if !addresses.is_empty() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn winner(addresses: &[&str], loopback: bool) -> Result<u16, String> {
        winner_of("localhost", addresses, loopback).await
    }

    /// Races without sockets. Port 0 refuses, and any other port answers after that many milliseconds.
    async fn winner_of(host: &str, addresses: &[&str], loopback: bool) -> Result<u16, String> {
        let addresses = addresses.iter().map(|address| address.parse().unwrap()).collect();
        let dial = |address: SocketAddr| async move {
            sleep(Duration::from_millis(address.port().into())).await;
            if address.port() == 0 { Err(io::Error::other("refused")) } else { Ok(address.port()) }
        };
        race(host, addresses, Reach { loopback, private: false }, dial).await
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn connection_has_keepalive_and_a_limit_for_unacknowledged_data() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let stream = connect("127.0.0.1", port, Reach { loopback: true, private: false }).await.unwrap();
        let socket = SockRef::from(&stream);
        assert!(socket.keepalive().unwrap());
        assert_eq!(socket.tcp_keepalive_time().unwrap(), PROBE_INTERVAL);
        assert_eq!(socket.tcp_user_timeout().unwrap(), Some(Duration::from_secs(20)));
    }

    #[tokio::test(start_paused = true)]
    async fn silent_address_loses_to_the_other_family() {
        assert_eq!(winner(&["[::1]:60000", "[::1]:1", "127.0.0.1:2"], true).await, Ok(2));
        assert_eq!(winner(&["127.0.0.1:60000", "[::1]:1"], true).await, Ok(1));
    }

    #[tokio::test(start_paused = true)]
    async fn race_fails_only_when_every_address_does() {
        assert_eq!(winner(&["[::1]:900", "127.0.0.1:0"], true).await, Ok(900));
        assert_eq!(winner(&["[::1]:0", "127.0.0.1:0"], true).await.unwrap_err(), "127.0.0.1: refused");
        assert!(winner(&["[::1]:1"], false).await.unwrap_err().contains("deployments.loopback"));
    }

    #[tokio::test(start_paused = true)]
    async fn error_for_an_ip_address_does_not_repeat_it() {
        for (host, address) in [("127.0.0.1", "127.0.0.1:0"), ("::1", "[::1]:0")] {
            assert_eq!(winner_of(host, &[address], true).await.unwrap_err(), "refused");
            let refusal = winner_of(host, &[address], false).await.unwrap_err();
            assert!(refusal.starts_with("the address is not allowed") && !refusal.contains(host), "{refusal}");
        }
    }
}
