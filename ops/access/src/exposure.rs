//! Describes the listeners that other machines can reach without protection.

use std::net::SocketAddr;

use abide_engine::config::{Config, Tls};

pub(crate) struct Exposure {
    /// The section of each HTTP listener, its address, and whether it has TLS.
    listeners: [(&'static str, SocketAddr, bool); 2],
    has_open_peer_port: bool,
}

impl Exposure {
    pub(crate) fn new(Config { admin, ingress, peer, .. }: &Config) -> Self {
        Self {
            listeners: [("admin", admin.addr, admin.has_tls()), ("ingress", ingress.addr, ingress.has_tls())],
            has_open_peer_port: !peer.addr.ip().is_loopback() && peer.tls != Tls::Require,
        }
    }

    pub(crate) fn warnings(&self, has_tokens: bool) -> Vec<String> {
        let remote = self.listeners.iter().filter(|(_, addr, _)| !addr.ip().is_loopback());
        let warnings = remote.filter_map(|(name, addr, has_tls)| {
            let (lacks, settings) = match (has_tokens, has_tls) {
                (true, true) => return None,
                (true, false) => ("TLS", format!("`{name}.tls_cert`")),
                (false, true) => ("tokens", "`auth.required`".to_owned()),
                (false, false) => ("tokens or TLS", format!("`auth.required` and `{name}.tls_cert`")),
            };
            Some(format!("The {name} port is open to the network on {} without {lacks}; set {settings}.", addr.ip()))
        });
        let peer =
            "The peer port is open to the network, so any client can join the cluster; set `peer.tls = \"require\"`.";
        warnings.chain((self.has_open_peer_port && !has_tokens).then(|| peer.to_owned())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listener_beyond_loopback_is_open_until_it_has_tokens_and_tls() {
        let mut config = Config::default();
        assert!(Exposure::new(&config).warnings(false).is_empty());
        config.admin.addr = ([0, 0, 0, 0], 9070).into();
        assert!(Exposure::new(&config).warnings(false)[0].contains("without tokens or TLS"));
        assert!(Exposure::new(&config).warnings(true)[0].contains("without TLS"));
        config.admin.tls_cert = "cert.pem".into();
        config.admin.tls_key = "key.pem".into();
        assert!(config.validate().is_err(), "TLS alone does not replace `allow_remote`");
        config.auth.required = true;
        assert!(Exposure::new(&config).warnings(true).is_empty() && config.validate().is_ok());
    }
}
