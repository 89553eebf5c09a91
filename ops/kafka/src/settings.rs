//! Checks the properties of a cluster and a subscription, and turns them into a configuration of librdkafka.
//!
//! Only listed properties pass, because others load libraries, run commands or log secrets.

use std::net::Ipv6Addr;

use abide_engine::engine::{BrokerError, SeekTarget};
use abide_model::subscription::{ClientProperties, SECRET_PROPERTIES};
use rdkafka::ClientConfig;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::KafkaError;

/// Unfinished invocations of the handler in one partition at which reading waits.
const BACKLOG_DEFAULT: u64 = 4_096;
/// The highest value of `abide.backlog`. A driver may read that many rows at once.
const BACKLOG_MAX: u64 = 100_000;
/// KiB of decompressed records at which a reader stops fetching ahead.
const PREFETCH_KIB_MAX: &str = "16384";
/// Compressed bytes in one response of a broker. librdkafka decompresses all of them, however full its queue is.
const FETCH_BYTES_MAX: usize = 1 << 20;
/// The smallest share of one partition in a response, in bytes. A busy partition gets only its share per round trip.
const FETCH_SHARE_BYTES_MIN: usize = 64 << 10;
/// Properties that replace these two sizes, because librdkafka refuses or slows down some combinations with them.
const FETCH_SIZES: [&str; 5] =
    ["fetch.max.bytes", "fetch.min.bytes", "fetch.message.max.bytes", "max.partition.fetch.bytes", "message.max.bytes"];
/// The start of the environment variables that a secret may name. The node's other variables must not reach a broker.
const VARIABLE_PREFIX: &str = "KAFKA_";
const PORT_DEFAULT: u16 = 9092;

/// Pairs of names for one property. An option would not reliably override the cluster's value under the other name.
const SYNONYMS: [[&str; 2]; 3] = [
    ["bootstrap.servers", "metadata.broker.list"],
    ["sasl.mechanism", "sasl.mechanisms"],
    ["fetch.message.max.bytes", "max.partition.fetch.bytes"],
];

/// The properties that librdkafka receives, besides [`SECRET_PROPERTIES`].
const PASSED: &str = "\
    bootstrap.servers metadata.broker.list client.id client.rack client.dns.lookup broker.address.family \
    broker.address.ttl security.protocol sasl.mechanism sasl.mechanisms ssl.ca.location ssl.ca.pem ssl.crl.location \
    ssl.certificate.location ssl.certificate.pem ssl.key.location ssl.keystore.location ssl.cipher.suites \
    ssl.endpoint.identification.algorithm enable.ssl.certificate.verification isolation.level check.crcs \
    fetch.wait.max.ms fetch.min.bytes fetch.max.bytes fetch.message.max.bytes max.partition.fetch.bytes \
    fetch.error.backoff.ms message.max.bytes receive.message.max.bytes metadata.max.age.ms \
    topic.metadata.refresh.interval.ms socket.timeout.ms socket.keepalive.enable socket.nagle.disable \
    socket.connection.setup.timeout.ms connections.max.idle.ms reconnect.backoff.ms reconnect.backoff.max.ms";

/// Properties of a group's members. They have no effect, but configurations from Restate may have them.
const IGNORED: &str = "\
    enable.auto.commit enable.auto.offset.store auto.commit.interval.ms session.timeout.ms heartbeat.interval.ms \
    max.poll.interval.ms partition.assignment.strategy group.instance.id group.protocol";

/// The way in which a record names its object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum KeyRule {
    Utf8,
    Base64,
    /// A JSON pointer into the record's value.
    Pointer(String),
}

pub(crate) struct ReaderSettings {
    pub(crate) client: ClientConfig,
    /// The bootstrap servers, as `host:port`.
    pub(crate) servers: Vec<String>,
    pub(crate) group: Option<String>,
    /// The start of a partition for which the group has no offset.
    pub(crate) reset: SeekTarget,
    pub(crate) key: KeyRule,
    pub(crate) backlog_max: u64,
}

impl ReaderSettings {
    /// The errors name properties, and never their values.
    pub(crate) fn parse(properties: &ClientProperties) -> Result<Self, BrokerError> {
        let mut settings = Self {
            client: base_config(),
            servers: Vec::new(),
            group: None,
            reset: SeekTarget::Latest,
            key: KeyRule::Utf8,
            backlog_max: BACKLOG_DEFAULT,
        };
        for (name, value) in properties {
            settings.set(name, value).map_err(|reason| BrokerError::Invalid(format!("`{name}` {reason}")))?;
        }
        for [name, synonym] in SYNONYMS {
            if properties.get(name).zip(properties.get(synonym)).is_some_and(|(first, second)| first != second) {
                return Err(BrokerError::Invalid(format!("`{name}` and `{synonym}` are one property; use one name")));
            }
        }
        if settings.servers.is_empty() {
            return Err(BrokerError::Invalid("the properties need `bootstrap.servers`".to_owned()));
        }
        let has_sasl =
            settings.client.get("security.protocol").is_some_and(|name| name.to_lowercase().contains("sasl"));
        let mechanism = settings.client.get("sasl.mechanism").or(settings.client.get("sasl.mechanisms"));
        // librdkafka would wait for a token until each request times out.
        if has_sasl && mechanism == Some("OAUTHBEARER") {
            return Err(BrokerError::Invalid(
                "`sasl.mechanism` OAUTHBEARER is not supported; use PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512".to_owned(),
            ));
        }
        if settings.client.get("ssl.ca.location").or(settings.client.get("ssl.ca.pem")).is_none() {
            // The built-in OpenSSL does not know where this system keeps its authorities.
            settings.client.set("ssl.ca.location", "probe");
        }
        match settings.client.create_native_config() {
            Ok(_) => Ok(settings),
            Err(KafkaError::ClientConfig(_, _, name, _)) => {
                Err(BrokerError::Invalid(format!("`{name}` has an invalid value")))
            }
            Err(_) => Err(BrokerError::Invalid("a property has an invalid value".to_owned())),
        }
    }

    /// Returns the configuration of a client that fetches this many `partitions`.
    pub(crate) fn consumer_config(&self, partitions: usize) -> ClientConfig {
        let mut config = self.client.clone();
        if FETCH_SIZES.iter().all(|name| config.get(name).is_none()) {
            // Without shares, the first partition would fill each response until it has no backlog.
            let share = (FETCH_BYTES_MAX / partitions.max(1)).max(FETCH_SHARE_BYTES_MIN);
            config.set("fetch.max.bytes", FETCH_BYTES_MAX.to_string());
            config.set("max.partition.fetch.bytes", share.to_string());
        }
        config
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let is_among = |list: &str| list.split(' ').any(|listed| listed == name);
        match (name, value) {
            _ if value.contains('\0') => return Err("must not contain NUL".to_owned()),
            ("group.id", "") => return Err("must not be empty".to_owned()),
            ("group.id", _) => self.group = Some(value.to_owned()),
            ("auto.offset.reset", "earliest" | "smallest" | "beginning") => self.reset = SeekTarget::Earliest,
            ("auto.offset.reset", "latest" | "largest" | "end") => self.reset = SeekTarget::Latest,
            ("auto.offset.reset", _) => return Err("must be `earliest` or `latest`".to_owned()),
            ("abide.key", "utf8") => self.key = KeyRule::Utf8,
            ("abide.key", "base64") => self.key = KeyRule::Base64,
            ("abide.key", _) if value.starts_with('/') => self.key = KeyRule::Pointer(value.to_owned()),
            ("abide.key", _) => return Err("must be `utf8`, `base64` or a JSON pointer such as `/id`".to_owned()),
            ("abide.backlog", _) => {
                let limit = value.parse().ok().filter(|limit| (1..=BACKLOG_MAX).contains(limit));
                self.backlog_max = limit.ok_or_else(|| format!("must be between 1 and {BACKLOG_MAX}"))?;
            }
            ("bootstrap.servers" | "metadata.broker.list", _) => {
                self.servers = parse_servers(value)?;
                self.client.set("bootstrap.servers", value);
            }
            _ if SECRET_PROPERTIES.contains(&name) => _ = self.client.set(name, resolve_secret(value)?),
            // Responses show the other properties.
            _ if value.contains("PRIVATE KEY-----") => {
                return Err("must not contain a private key; put that into `ssl.key.pem`".to_owned());
            }
            _ if is_among(PASSED) => _ = self.client.set(name, value),
            _ if is_among(IGNORED) => {}
            _ => return Err("is not a supported property".to_owned()),
        }
        Ok(())
    }
}

fn base_config() -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("client.id", "abide")
        .set("isolation.level", "read_committed")
        .set("enable.auto.commit", "false")
        .set("enable.auto.offset.store", "false")
        .set("enable.metrics.push", "false")
        // Any other value skips records.
        .set("auto.offset.reset", "error")
        .set("queued.max.messages.kbytes", PREFETCH_KIB_MAX)
        // By default, a full queue stops the fetching for a second.
        .set("fetch.queue.backoff.ms", "10")
        // Bounds the time for which a closing client waits to report its offsets.
        .set("session.timeout.ms", "6000")
        // See `client::ClientObserver`.
        .set("debug", "topic")
        .set_log_level(RDKafkaLogLevel::Debug);
    config
}

fn parse_servers(list: &str) -> Result<Vec<String>, String> {
    let servers = list.split([',', ' ']).filter(|server| !server.is_empty());
    servers.map(parse_server).collect::<Option<_>>().ok_or_else(|| "must be a list of HOST:PORT".to_owned())
}

/// Accepts only forms that the check of addresses and librdkafka read alike. For librdkafka, an empty host is
/// `localhost`, and a port above 65535 wraps around.
fn parse_server(server: &str) -> Option<String> {
    let address = server.split_once("://").map_or(server, |(_, address)| address);
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) if !address.ends_with(']') => (host, port.parse::<u16>().ok()?),
        _ => (address, PORT_DEFAULT),
    };
    let is_valid = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(literal) => literal.parse::<Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte)),
    };
    is_valid.then(|| format!("{host}:{port}"))
}

/// Replaces `${KAFKA_…}` with the value of that environment variable.
fn resolve_secret(value: &str) -> Result<String, String> {
    match value.strip_prefix("${").and_then(|rest| rest.strip_suffix('}')) {
        None => Ok(value.to_owned()),
        Some(variable) if variable.starts_with(VARIABLE_PREFIX) => {
            std::env::var(variable).map_err(|_| format!("names the variable {variable}, which this node lacks"))
        }
        Some(_) => Err(format!("may name only a variable that starts with {VARIABLE_PREFIX}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(name: &str, value: &str) -> Result<ReaderSettings, BrokerError> {
        let properties = [("bootstrap.servers", "127.0.0.1:1"), (name, value)];
        ReaderSettings::parse(&properties.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect())
    }

    #[test]
    fn listed_properties_are_known_to_librdkafka() {
        let config = base_config().create_native_config().unwrap();
        for name in PASSED.split(' ').chain(IGNORED.split(' ')).chain(SECRET_PROPERTIES) {
            let mut probe = ClientConfig::new();
            let is_unknown = |error: KafkaError| error.to_string().contains("No such configuration property");
            let refused = probe.set(name, config.get(name).unwrap_or_default()).create_native_config().err();
            assert!(!refused.is_some_and(is_unknown), "{name}");
        }
    }

    #[test]
    fn invalid_property_is_refused_without_its_value() {
        for (name, value) in [
            ("plugin.library.paths", "hunter2"),
            ("debug", "hunter2"),
            ("security.protocol", "hunter2"),
            ("bootstrap.servers", "user:hunter2@127.0.0.1:1"),
            ("bootstrap.servers", ":1"),
            ("bootstrap.servers", "127.0.0.1:65537"),
            ("bootstrap.servers", "::1"),
            ("metadata.broker.list", "127.0.0.1:2"),
            ("ssl.certificate.pem", "-----BEGIN PRIVATE KEY-----hunter2"),
            ("sasl.password", "${hunter2}"),
            ("sasl.password", "hunter2\0"),
            ("abide.key", "hunter2"),
            ("abide.backlog", "0"),
        ] {
            let error = parse(name, value).err().unwrap().to_string();
            assert!(error.contains(name) && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn oauth_is_refused_by_name_where_sasl_is_used() {
        for name in ["sasl.mechanism", "sasl.mechanisms"] {
            let properties =
                [("bootstrap.servers", "127.0.0.1:1"), ("security.protocol", "SASL_SSL"), (name, "OAUTHBEARER")];
            let properties = properties.map(|(name, value)| (name.to_owned(), value.to_owned()));
            let error = ReaderSettings::parse(&properties.into()).err().unwrap().to_string();
            assert!(error.contains("OAUTHBEARER is not supported"), "{error}");
            assert!(parse(name, "OAUTHBEARER").is_ok());
        }
    }

    #[test]
    fn partitions_share_a_small_response_unless_a_property_sets_a_size() {
        let settings = parse("client.id", "shop").unwrap();
        for (partitions, share) in [(1, "1048576"), (8, "131072"), (100, "65536")] {
            let config = settings.consumer_config(partitions);
            assert_eq!(config.get("fetch.max.bytes"), Some("1048576"));
            assert_eq!(config.get("max.partition.fetch.bytes"), Some(share));
        }
        for name in FETCH_SIZES {
            let settings = parse(name, "5000000").unwrap();
            assert_eq!(settings.consumer_config(8).config_map(), settings.client.config_map());
        }
    }

    #[test]
    fn servers_get_the_default_port_and_lose_their_scheme() {
        let settings = parse("bootstrap.servers", "SSL://localhost:1, localhost,[::1]:2").unwrap();
        assert_eq!(settings.servers, ["localhost:1", "localhost:9092", "[::1]:2"]);
    }
}
