//! Merges the section `tracing` with the standard `OTEL_*` variables. A variable applies while its setting has the
//! default value.

use std::collections::HashMap;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use abide_engine::config::Tracing;
use abide_host::trace::Sampler;
use http::{HeaderName, HeaderValue, Uri};
use opentelemetry::KeyValue;
use percent_encoding::percent_decode_str;

use crate::tls::CertificateFiles;

const TRACES_PATH: &str = "/v1/traces";
/// Default time for one request to the collector.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Default time that a span waits for its batch to fill.
const INTERVAL: Duration = Duration::from_secs(1);
/// Standard variables that affect spans in other exporters, but not in this one.
const UNSUPPORTED: [&str; 5] = [
    "OTEL_BSP_EXPORT_TIMEOUT",
    "OTEL_ATTRIBUTE_COUNT_LIMIT",
    "OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT",
    "OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT",
    "OTEL_SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT",
];

pub(crate) struct ExportSettings {
    pub(crate) url: Uri,
    pub(crate) headers: HashMap<String, String>,
    pub(crate) sampler: Sampler,
    pub(crate) service_name: Option<String>,
    /// Further attributes of the resource.
    pub(crate) attributes: Vec<KeyValue>,
    pub(crate) certificates: CertificateFiles,
    pub(crate) uses_gzip: bool,
    pub(crate) queue_spans_max: usize,
    pub(crate) batch_spans_max: Option<usize>,
    pub(crate) timeout: Duration,
    pub(crate) interval: Duration,
}

impl ExportSettings {
    /// Returns `None` if no collector is named.
    pub(crate) fn resolve(config: &Tracing, lookup: &dyn Fn(&str) -> Option<String>) -> Result<Option<Self>, String> {
        let variables = Variables(lookup);
        let defaults = Tracing::default();
        let url = match trimmed(&config.endpoint) {
            Some(endpoint) => Some(url("tracing.endpoint", &with_path(&endpoint))?),
            None => variables.url()?,
        };
        let Some(url) = url else { return Ok(None) };
        let mut sampler = variables.sampler();
        sampler.parent_based &= config.parent_based;
        if config.sample_ratio < defaults.sample_ratio {
            sampler.ratio = config.sample_ratio;
        }
        let queue = variables.number("OTEL_BSP_MAX_QUEUE_SIZE", |spans: &u32| *spans > 0);
        let queue = queue.filter(|_| config.queue_spans_max == defaults.queue_spans_max);
        let timeout = ["OTEL_EXPORTER_OTLP_TRACES_TIMEOUT", "OTEL_EXPORTER_OTLP_TIMEOUT"];
        for name in UNSUPPORTED.into_iter().filter(|name| variables.text(name).is_some()) {
            tracing::warn!("`{name}` is ignored, because the exporter does not support it");
        }
        Ok(Some(Self {
            url,
            headers: headers(config.headers.expose())?,
            sampler,
            service_name: trimmed(&config.service_name).or_else(|| variables.text("OTEL_SERVICE_NAME")),
            attributes: variables.attributes(),
            certificates: CertificateFiles {
                authority: variables.exporter_option("CERTIFICATE").map(PathBuf::from),
                client_certificate: variables.exporter_option("CLIENT_CERTIFICATE").map(PathBuf::from),
                client_key: variables.exporter_option("CLIENT_KEY").map(PathBuf::from),
            },
            uses_gzip: variables.uses_gzip(),
            queue_spans_max: queue.unwrap_or(config.queue_spans_max) as usize,
            batch_spans_max: variables.number("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", |spans: &usize| *spans > 0),
            timeout: timeout.into_iter().find_map(|name| variables.millis(name)).unwrap_or(TIMEOUT),
            interval: variables.millis("OTEL_BSP_SCHEDULE_DELAY").unwrap_or(INTERVAL),
        }))
    }
}

struct Variables<'a>(&'a dyn Fn(&str) -> Option<String>);

impl Variables<'_> {
    fn text(&self, name: &str) -> Option<String> {
        abide_model::text::variable(&(self.0)(name)?)
    }

    fn keyword(&self, name: &str) -> Option<String> {
        self.text(name).map(|text| text.to_ascii_lowercase())
    }

    fn number<T: FromStr>(&self, name: &str, is_valid: impl Fn(&T) -> bool) -> Option<T> {
        let value = self.text(name)?;
        let number = value.parse().ok().filter(is_valid);
        if number.is_none() {
            tracing::warn!(value, "`{name}` is ignored, because it is not a number in the valid range");
        }
        number
    }

    fn millis(&self, name: &str) -> Option<Duration> {
        self.number(name, |ms: &u32| *ms > 0).map(|ms| Duration::from_millis(ms.into()))
    }

    /// Returns the option for traces, or else the one for all signals.
    fn exporter_option(&self, option: &str) -> Option<String> {
        let for_traces = self.text(&format!("OTEL_EXPORTER_OTLP_TRACES_{option}"));
        for_traces.or_else(|| self.text(&format!("OTEL_EXPORTER_OTLP_{option}")))
    }

    fn uses_gzip(&self) -> bool {
        let Some(value) = self.exporter_option("COMPRESSION") else { return false };
        let is_gzip = value.eq_ignore_ascii_case("gzip");
        if !is_gzip && !value.eq_ignore_ascii_case("none") {
            tracing::warn!(value, "`OTEL_EXPORTER_OTLP_COMPRESSION` is ignored, because it is not `gzip` or `none`");
        }
        is_gzip
    }

    fn attributes(&self) -> Vec<KeyValue> {
        let decode = |text: &str| percent_decode_str(text.trim()).decode_utf8().ok().map(|text| text.into_owned());
        let parse = |pair: &str| {
            let (key, value) = pair.split_once('=')?;
            Some(KeyValue::new(decode(key).filter(|key| !key.is_empty())?, decode(value)?))
        };
        let list = self.text("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default();
        let mut attributes = Vec::new();
        for pair in list.split(',').filter(|pair| !pair.trim().is_empty()) {
            match parse(pair) {
                Some(attribute) => attributes.push(attribute),
                None => tracing::warn!(
                    pair,
                    "a part of `OTEL_RESOURCE_ATTRIBUTES` is ignored, because it is not `key=value`"
                ),
            }
        }
        attributes
    }

    fn url(&self) -> Result<Option<Uri>, String> {
        const EXACT: &str = "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT";
        const BASE: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
        let has_otlp = |list: String| list.split(',').any(|exporter| exporter.trim() == "otlp");
        if self.keyword("OTEL_SDK_DISABLED").as_deref() == Some("true")
            || !self.keyword("OTEL_TRACES_EXPORTER").is_none_or(has_otlp)
        {
            return Ok(None);
        }
        let url = match (self.text(EXACT), self.text(BASE)) {
            (Some(exact), _) => url(EXACT, &exact)?,
            (None, Some(base)) => url(BASE, &with_path(&base))?,
            (None, None) => return Ok(None),
        };
        let protocols = ["OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "OTEL_EXPORTER_OTLP_PROTOCOL"];
        match protocols.into_iter().find_map(|name| Some((name, self.keyword(name)?))) {
            Some((name, protocol)) if protocol == "grpc" => Err(format!(
                "`{name}` asks for gRPC; set `tracing.endpoint` to the collector's HTTP port, usually 4318"
            )),
            _ => Ok(Some(url)),
        }
    }

    fn sampler(&self) -> Sampler {
        let default = Sampler { ratio: 1.0, parent_based: true };
        let Some(value) = self.keyword("OTEL_TRACES_SAMPLER") else { return default };
        let root = value.strip_prefix("parentbased_");
        let ratio = match root.unwrap_or(&value) {
            "always_on" => 1.0,
            "always_off" => 0.0,
            "traceidratio" => {
                self.number("OTEL_TRACES_SAMPLER_ARG", |it: &f64| (0.0..=1.0).contains(it)).unwrap_or(1.0)
            }
            _ => {
                tracing::warn!(value, "`OTEL_TRACES_SAMPLER` is ignored, because this sampler is not supported");
                return default;
            }
        };
        Sampler { ratio, parent_based: root.is_some() }
    }
}

fn trimmed(text: &str) -> Option<String> {
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}

fn with_path(endpoint: &str) -> String {
    let (base, query) = endpoint.split_at(endpoint.find('?').unwrap_or(endpoint.len()));
    format!("{}{TRACES_PATH}{query}", base.trim_end_matches('/').trim_end_matches(TRACES_PATH))
}

/// Errors omit the text, because it may hold a password.
fn url(name: &str, text: &str) -> Result<Uri, String> {
    let invalid = || format!("`{name}` must be an HTTP or HTTPS URL, such as `http://localhost:4318`");
    let url: Uri = text.parse().map_err(|_| invalid())?;
    let authority =
        url.authority().filter(|_| matches!(url.scheme_str(), Some("http" | "https"))).ok_or_else(invalid)?;
    if authority.as_str().contains('@') {
        return Err(format!("`{name}` must not contain credentials; put them in `tracing.headers`"));
    }
    // The client would replace an invalid port with the default one.
    if authority.host().is_empty() || (authority.port().is_none() && authority.as_str() != authority.host()) {
        return Err(invalid());
    }
    Ok(url)
}

fn headers(list: &str) -> Result<HashMap<String, String>, String> {
    let parse = |pair: &str| {
        let (name, value) = pair.split_once('=')?;
        let name = HeaderName::from_str(name.trim()).ok()?;
        let value = value.trim();
        HeaderValue::from_str(value).is_ok().then(|| (name.to_string(), value.to_owned()))
    };
    let headers: Option<_> = list.split(',').filter(|pair| !pair.trim().is_empty()).map(parse).collect();
    headers.ok_or_else(|| "`tracing.headers` must have the form `name=value,name=value`".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: (&str, &str) = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://base/otlp/");

    fn resolve(config: &Tracing, variables: &[(&str, &str)]) -> Result<Option<ExportSettings>, String> {
        ExportSettings::resolve(config, &|name| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned()))
    }

    fn url_of(endpoint: &str, variables: &[(&str, &str)]) -> Result<String, String> {
        let mut section = Tracing::default();
        section.endpoint = endpoint.into();
        let settings = resolve(&section, variables)?;
        Ok(settings.map_or_else(|| "off".to_owned(), |settings| settings.url.to_string()))
    }

    #[test]
    fn endpoint_in_other_spellings_gives_the_same_url() {
        for endpoint in ["http://c:4318", " HTTP://c:4318/\r\n", "http://c:4318/v1/traces", "http://c:4318/v1/traces/"]
        {
            assert_eq!(url_of(endpoint, &[BASE]).unwrap(), "http://c:4318/v1/traces");
        }
    }

    #[test]
    fn invalid_settings_are_named_without_their_secrets() {
        for endpoint in ["c:4318", "grpc://c", "http://", "http://c:99999", "http://user:secret@c"] {
            let error = url_of(endpoint, &[]).unwrap_err();
            assert!(error.contains("tracing.endpoint") && !error.contains("secret"), "{error}");
        }
        assert!(!headers("authorization: secret").unwrap_err().contains("secret"));
        assert_eq!(headers("A = b==, c=d,\n").unwrap()["a"], "b==");
    }

    #[test]
    fn variables_without_an_endpoint_setting_select_the_collector() {
        assert_eq!(url_of("", &[]).unwrap(), "off");
        for (variable, expected) in [
            (("OTEL_TRACES_EXPORTER", "console, OTLP"), "http://base/otlp/v1/traces"),
            (("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "https://exact/in"), "https://exact/in"),
            (("OTEL_TRACES_EXPORTER", "none"), "off"),
            (("OTEL_SDK_DISABLED", "TRUE"), "off"),
        ] {
            assert_eq!(url_of("", &[BASE, variable]).unwrap(), expected);
        }
        assert!(url_of("", &[BASE, ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")]).unwrap_err().contains("gRPC"));
    }

    #[test]
    fn variable_with_quotes_and_a_comment_selects_the_collector() {
        let quoted = format!("\"{}\" # the collector\r", BASE.1);
        assert_eq!(url_of("", &[(BASE.0, &quoted)]), url_of("", &[BASE]));
    }

    #[test]
    fn resource_attributes_are_percent_decoded_without_the_invalid_ones() {
        let list = ("OTEL_RESOURCE_ATTRIBUTES", "team = a%2Cb%20%C3%A4, share=5%,a%3Db=c=d,broken,=x,bytes=%ff,");
        let settings = resolve(&Tracing::default(), &[BASE, list]).unwrap().unwrap();
        let expected = [("team", "a,b ä"), ("share", "5%"), ("a=b", "c=d")];
        assert_eq!(settings.attributes, expected.map(|(key, value)| KeyValue::new(key, value)));
    }

    #[test]
    fn compression_for_traces_wins_and_an_unknown_one_is_ignored() {
        let general = ("OTEL_EXPORTER_OTLP_COMPRESSION", "GZIP");
        for (value, uses_gzip) in [("", true), ("none", false), ("zstd", false)] {
            let variables = [BASE, general, ("OTEL_EXPORTER_OTLP_TRACES_COMPRESSION", value)];
            assert_eq!(resolve(&Tracing::default(), &variables).unwrap().unwrap().uses_gzip, uses_gzip, "{value}");
        }
    }

    #[test]
    fn batch_size_must_be_positive() {
        for (value, expected) in [("512", Some(512)), ("0", None), ("many", None)] {
            let settings = resolve(&Tracing::default(), &[BASE, ("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", value)]);
            assert_eq!(settings.unwrap().unwrap().batch_spans_max, expected);
        }
    }

    #[test]
    fn sampler_variables_yield_to_a_changed_setting() {
        for (sample_ratio, name, ratio, parent_based) in [
            (1.0, "parentbased_traceidratio", 0.25, true),
            (0.5, "parentbased_traceidratio", 0.5, true),
            (1.0, "always_off", 0.0, false),
            (1.0, "xray", 1.0, true),
        ] {
            let variables = [BASE, ("OTEL_TRACES_SAMPLER", name), ("OTEL_TRACES_SAMPLER_ARG", "0.25")];
            let mut section = Tracing::default();
            section.sample_ratio = sample_ratio;
            let settings = resolve(&section, &variables).unwrap().unwrap();
            assert_eq!(settings.sampler, Sampler { ratio, parent_based });
        }
    }
}
