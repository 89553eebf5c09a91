//! Requests with placeholders.
//!
//! A placeholder is `<name>`, or `<#name>` for a number. It may stand in the path, the query, a header, and any string
//! or key of the body. [`FRESH`] is replaced with a text that no other request has.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};
use std::time::Duration;

use e2e::{Process, Sent};
use hyper::Method;
use hyper::header::HeaderValue;
use serde_json::Value;

const FRESH: &str = "$fresh";
/// The longest URL that hyper accepts, in bytes.
const URL_BYTES_MAX: usize = 65_534;
/// An odd value can make a request wait for good.
const PATIENCE: Duration = Duration::from_secs(3);
/// The time for which the test keeps a response open that has no end.
const ENDLESS_PATIENCE: Duration = Duration::from_millis(200);

/// The value of each placeholder.
pub(super) type Arguments = BTreeMap<String, Value>;

#[derive(Clone)]
pub(super) struct RequestTemplate {
    is_admin: bool,
    method: Method,
    /// The path and the query.
    pub(super) target: String,
    headers: Vec<(&'static str, &'static str)>,
    pub(super) body: Option<Value>,
    /// The parameters that keep their valid values, because another template varies them.
    pub(super) fixed: BTreeSet<String>,
    patience: Duration,
}

impl RequestTemplate {
    /// `request` is a method and a target, such as `GET /Shelf/<key>/label`.
    pub(super) fn ingress(request: &str) -> Self {
        let (method, target) = request.split_once(' ').unwrap();
        Self {
            is_admin: false,
            method: method.to_uppercase().parse().unwrap(),
            target: target.to_owned(),
            headers: Vec::new(),
            body: None,
            fixed: BTreeSet::new(),
            patience: PATIENCE,
        }
    }

    pub(super) fn admin(request: &str) -> Self {
        Self { is_admin: true, ..Self::ingress(request) }
    }

    pub(super) fn body(self, body: Value) -> Self {
        Self { body: Some(body), ..self }
    }

    pub(super) fn header(mut self, name: &'static str, value: &'static str) -> Self {
        self.headers.push((name, value));
        self
    }

    pub(super) fn endless(self) -> Self {
        Self { patience: ENDLESS_PATIENCE, ..self }
    }

    pub(super) fn parameters(&self) -> BTreeSet<String> {
        let text = self.to_string();
        let placeholders = text.split('<').skip(1).filter_map(|rest| rest.split_once('>'));
        placeholders.map(|(name, _)| name.to_owned()).collect()
    }

    pub(super) fn varied_parameters(&self) -> BTreeSet<String> {
        &self.parameters() - &self.fixed
    }

    pub(super) fn fill(&self, process: &Process, arguments: &Arguments, fresh: &str) -> Sent {
        let http = if self.is_admin { &process.admin } else { &process.ingress };
        let target = fill_target(&self.target.replace(FRESH, fresh), arguments, URL_BYTES_MAX - http.base().len());
        let mut request = http.request(self.method.clone(), &target).within(self.patience);

        for (name, template) in &self.headers {
            let mut value = fill_text(template, arguments, str::to_owned);
            if HeaderValue::from_str(&value).is_err() {
                value = percent_encode(&value, usize::MAX);
            }
            request = request.header(name, value);
        }
        match &self.body {
            Some(body) => {
                request.header("content-type", "application/json").body(fill_json(body, arguments).to_string())
            }
            None => request,
        }
    }
}

impl fmt::Display for RequestTemplate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let body = self.body.clone().unwrap_or_default();
        write!(f, "{} {} {:?} {body}", self.method, self.target, self.headers)
    }
}

/// Replaces each placeholder with the result of `encode` for its argument.
fn fill_text(template: &str, arguments: &Arguments, mut encode: impl FnMut(&str) -> String) -> String {
    let mut pieces = template.split('<');
    let mut filled = pieces.next().unwrap().to_owned();
    for piece in pieces {
        let (name, rest) = piece.split_once('>').unwrap();
        filled += &match &arguments[name] {
            Value::String(text) => encode(text),
            other => encode(&other.to_string()),
        };
        filled += rest;
    }
    filled
}

/// Shortens the longest arguments until the target has at most `bytes_max` bytes.
fn fill_target(template: &str, arguments: &Arguments, bytes_max: usize) -> String {
    let mut argument_bytes_max = bytes_max;
    loop {
        let target = fill_text(template, arguments, |text| percent_encode(text, argument_bytes_max));
        if target.len() <= bytes_max {
            return target;
        }
        let excess = target.len() - bytes_max;
        argument_bytes_max -= excess.min(argument_bytes_max / 2);
    }
}

/// Encodes as many whole characters as fit into `bytes_max` bytes.
fn percent_encode(text: &str, bytes_max: usize) -> String {
    let mut encoded = String::new();
    for character in text.chars() {
        let before = encoded.len();
        if character.is_ascii_alphanumeric() {
            encoded.push(character);
        } else {
            for byte in character.encode_utf8(&mut [0; 4]).bytes() {
                write!(encoded, "%{byte:02X}").unwrap();
            }
        }
        if encoded.len() > bytes_max {
            encoded.truncate(before);
            break;
        }
    }
    encoded
}

/// A string that is only a placeholder takes the JSON type of its argument.
fn fill_json(template: &Value, arguments: &Arguments) -> Value {
    match template {
        Value::String(text) => {
            let name = text.strip_prefix('<').and_then(|rest| rest.strip_suffix('>'));
            match name.and_then(|name| arguments.get(name)) {
                Some(argument) => argument.clone(),
                None => fill_text(text, arguments, str::to_owned).into(),
            }
        }
        Value::Array(items) => items.iter().map(|item| fill_json(item, arguments)).collect(),
        Value::Object(members) => {
            let fill =
                |(key, value): (&String, _)| (fill_text(key, arguments, str::to_owned), fill_json(value, arguments));
            Value::Object(members.iter().map(fill).collect())
        }
        other => other.clone(),
    }
}
