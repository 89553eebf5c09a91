//! Transport settings.

use std::{path::PathBuf, time::Duration};

use crate::{admission::PeerAdmission, error::PeerError};

/// Maximum size of a frame, request, response or part.
pub const FRAME_BYTES_MAX: usize = 40 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerLimits {
    /// Bytes of frames that wait for one peer.
    pub queue_bytes: usize,
    /// Frames that wait for one peer.
    pub queue_frames: usize,
    /// Maximum bytes of an outgoing frame, request, response or part. Must not exceed [`FRAME_BYTES_MAX`], which limits
    /// incoming ones.
    pub frame_bytes: usize,
    /// Requests to one peer that are answered at once ([`RequestClass::Immediate`](crate::RequestClass)).
    pub asks_in_flight: usize,
    /// Requests to one peer that are answered soon, unless they have to wait
    /// ([`RequestClass::Work`](crate::RequestClass)).
    pub works_in_flight: usize,
    /// Requests to one peer that may wait for days ([`RequestClass::Long`](crate::RequestClass)).
    pub waits_in_flight: usize,
    /// Bytes of pending requests per class and peer.
    pub request_bytes: usize,
    /// Inbound connections from all peers.
    pub connections: usize,
}

impl Default for PeerLimits {
    fn default() -> Self {
        Self {
            queue_bytes: 64 << 20,
            queue_frames: 65_536,
            frame_bytes: FRAME_BYTES_MAX,
            asks_in_flight: 4_096,
            works_in_flight: 32_768,
            waits_in_flight: 262_144,
            request_bytes: 1 << 30,
            connections: 512,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Opening a connection, up to the end of the handshake.
    pub connect: Duration,
    /// Idle time before a ping.
    pub keepalive: Duration,
    /// Time to wait for the ping's response before closing the connection.
    pub keepalive_timeout: Duration,
    /// First delay before connecting again; doubles with each failure, with jitter.
    pub backoff_min: Duration,
    /// Longest delay before connecting again.
    pub backoff_max: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(2),
            keepalive: Duration::from_secs(1),
            // A little less than two seconds, so that both together stay below three on a busy machine.
            keepalive_timeout: Duration::from_millis(1_750),
            backoff_min: Duration::from_millis(50),
            backoff_max: Duration::from_secs(1),
        }
    }
}

/// Whether connections are encrypted and authenticated.
///
/// A running cluster goes from `Off` to `Allow` on every node, then to `Require` on every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsMode {
    /// No certificates.
    Off,
    /// Both are accepted on one port; calls try TLS first and fall back to plain, as far as [`PeerAdmission`] allows.
    Allow,
    /// TLS 1.3 with certificates of the cluster's authority on both ends, nothing else.
    Require,
}

/// The PEM files of a node. Read again when they change, for connections made from then on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The cluster's authority; may hold several certificates, so that an authority can be replaced.
    pub ca: PathBuf,
    /// The node's certificate, followed by intermediate ones. Its names must contain `abide-node` (any node) or
    /// `abide-node-<id>`.
    pub certificate: PathBuf,
    /// The certificate's key: PKCS #8, PKCS #1 or SEC1.
    pub key: PathBuf,
}

impl TlsFiles {
    /// The files that `certs::create_node` writes into one folder.
    #[must_use]
    pub fn in_dir(dir: &std::path::Path) -> Self {
        Self { ca: dir.join("ca.pem"), certificate: dir.join("node.pem"), key: dir.join("node-key.pem") }
    }

    /// Like [`TlsFiles::in_dir`], but uses the names of a Kubernetes TLS Secret if the folder has only such a
    /// certificate.
    #[must_use]
    pub fn find_in(dir: &std::path::Path) -> Self {
        let own = Self::in_dir(dir);
        let secret = Self { ca: dir.join("ca.crt"), certificate: dir.join("tls.crt"), key: dir.join("tls.key") };
        if !own.certificate.exists() && secret.certificate.exists() { secret } else { own }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSettings {
    pub mode: TlsMode,
    /// The certificates; not read with [`TlsMode::Off`].
    pub files: TlsFiles,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerSettings {
    pub limits: PeerLimits,
    pub timing: Timing,
    /// TLS; `None` is [`TlsMode::Off`].
    pub tls: Option<TlsSettings>,
    /// Listen on addresses other than loopback although plain connections are accepted there.
    pub allow_plain_remote: bool,
    /// The first value for [`Peers::set_admission`](crate::Peers::set_admission).
    pub admission: PeerAdmission,
    /// The file of the key that the nodes of one user share on one machine. The first node that needs it creates it.
    pub local_key: Option<PathBuf>,
}

impl PeerSettings {
    /// Returns the TLS mode, which is off without TLS settings.
    #[must_use]
    pub fn tls_mode(&self) -> TlsMode {
        self.tls.as_ref().map_or(TlsMode::Off, |tls| tls.mode)
    }

    pub(crate) fn check(&self) -> Result<(), PeerError> {
        let PeerLimits { queue_bytes, queue_frames, frame_bytes, request_bytes, connections, .. } = self.limits;
        let PeerLimits { asks_in_flight, works_in_flight, waits_in_flight, .. } = self.limits;
        let Timing { connect, keepalive, keepalive_timeout, backoff_min, backoff_max } = self.timing;
        let refuse = |reason| Err(PeerError::Settings { reason });
        let counts = [queue_frames, asks_in_flight, works_in_flight, waits_in_flight, connections];
        if counts.contains(&0) {
            return refuse("limits must be at least 1");
        }
        if !(1..=FRAME_BYTES_MAX).contains(&frame_bytes) {
            return refuse("`frame_bytes` must be between 1 byte and 40 MiB");
        }
        if queue_bytes.min(request_bytes) < frame_bytes {
            return refuse("`queue_bytes` and `request_bytes` must be at least `frame_bytes`");
        }
        if counts.iter().any(|count| *count > 1 << 20) || request_bytes > 1 << 40 {
            return refuse("limits must be at most 1048576, and `request_bytes` at most 1 TiB");
        }
        if [connect, keepalive, keepalive_timeout, backoff_min].contains(&Duration::ZERO) || backoff_min > backoff_max {
            return refuse("durations must be above zero, and `backoff_min` at most `backoff_max`");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_a_kubernetes_secret_apply_only_without_the_usual_ones() {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path();
        assert_eq!(TlsFiles::find_in(dir), TlsFiles::in_dir(dir));
        std::fs::write(dir.join("tls.crt"), "").unwrap();
        let TlsFiles { ca, certificate, key } = TlsFiles::find_in(dir);
        assert_eq!([ca, certificate, key], ["ca.crt", "tls.crt", "tls.key"].map(|name| dir.join(name)));
        std::fs::write(dir.join("node.pem"), "").unwrap();
        assert_eq!(TlsFiles::find_in(dir), TlsFiles::in_dir(dir));
    }

    #[test]
    fn invalid_settings_are_refused() {
        PeerSettings::default().check().unwrap();
        let limits = |limits| PeerSettings { limits, ..PeerSettings::default() }.check().unwrap_err().code();
        let default = PeerLimits::default();
        assert_eq!(limits(PeerLimits { frame_bytes: FRAME_BYTES_MAX + 1, ..default }), "PE001");
        assert_eq!(limits(PeerLimits { queue_bytes: 1, ..default }), "PE001");
        assert_eq!(limits(PeerLimits { asks_in_flight: 0, ..default }), "PE001");
        let timing = Timing { backoff_min: Duration::from_secs(9), ..Timing::default() };
        assert!(PeerSettings { timing, ..PeerSettings::default() }.check().is_err());
    }
}
