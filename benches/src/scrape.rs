//! Reads a node's `/metrics`.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context as _, bail};
use tokio_rustls::rustls::{ClientConnection, StreamOwned};

use crate::load::access::NodeAccess;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Metric values by name, summed over labels.
#[derive(Clone, Debug, Default)]
pub struct Page(BTreeMap<String, f64>);

impl Page {
    /// Blocks until the admin listener responds.
    pub fn fetch(admin: SocketAddr) -> anyhow::Result<Self> {
        Self::fetch_with(admin, &NodeAccess::default())
    }

    pub(crate) fn fetch_with(admin: SocketAddr, access: &NodeAccess) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(admin).context("connecting to the admin port")?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let request =
            format!("GET /metrics HTTP/1.0\r\nhost: {admin}\r\n{}connection: close\r\n\r\n", access.header_line());
        match access.tls.clone() {
            Some(tls) => {
                Self::exchange(StreamOwned::new(ClientConnection::new(tls, admin.ip().into())?, stream), &request)
            }
            None => Self::exchange(stream, &request),
        }
    }

    fn exchange(mut stream: impl Read + Write, request: &str) -> anyhow::Result<Self> {
        stream.write_all(request.as_bytes())?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).context("reading /metrics")?;
        match answer.split_once("\r\n\r\n") {
            Some((head, body)) if head.lines().next().is_some_and(|line| line.contains(" 200")) => {
                Ok(Self::parse(body))
            }
            _ => bail!("/metrics answered: {}", answer.lines().next().unwrap_or_default()),
        }
    }

    fn parse(text: &str) -> Self {
        let mut values = BTreeMap::new();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let Some((name, value)) = line.rsplit_once(' ') else { continue };
            let name = name.split('{').next().unwrap_or(name);
            if let Ok(value) = value.parse::<f64>() {
                *values.entry(name.to_owned()).or_default() += value;
            }
        }
        Self(values)
    }

    /// Returns 0 for a missing metric.
    #[must_use]
    pub fn value(&self, name: &str) -> f64 {
        self.0.get(name).copied().unwrap_or_default()
    }

    #[must_use]
    pub fn since(&self, before: &Self, name: &str) -> f64 {
        let value = |page: &Self| page.0.get(name).copied().unwrap_or_default();
        value(self) - value(before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_added_up() {
        let page = Page::parse("# TYPE a counter\na{x=\"1\"} 2\na{x=\"2\"} 3\nb_sum 0.5\n");
        assert!((page.since(&Page::default(), "a") - 5.0).abs() < 1e-9);
        assert!((page.since(&page, "b_sum")).abs() < 1e-9);
    }
}
