//! Cluster settings, which apply to all nodes and change without a restart.

use std::collections::BTreeMap;

use abide_api::{SettingBody, Settings};
use abide_model::command::{MetaAction, SetSetting};
use abide_model::setting::{
    REPLACE_AFTER, SETTINGS, SNAPSHOT_INTERVAL, SNAPSHOT_RETENTION, SNAPSHOT_WINDOW, Setting, snapshot_retention_ms,
};
use abide_placement::Wanted;
use axum::Router;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::get;
use serde_json::Value;

use super::super::answer::{self, AdminError};
use super::control::ClusterControl;
use super::orders;

pub(super) fn routes<H: ClusterControl>() -> Router<H> {
    Router::new()
        .route("/cluster/settings", get(list::<H>))
        .route("/cluster/settings/{name}", get(one::<H>).put(set::<H>).delete(unset::<H>))
}

/// Returns the effective values by name. `None` means that each node uses its own configuration.
pub(super) fn values(wanted: &Wanted) -> BTreeMap<String, Option<String>> {
    SETTINGS.iter().map(|setting| (setting.name.to_owned(), value(setting, wanted))).collect()
}

async fn list<H: ClusterControl>(State(control): State<H>) -> Response {
    let wanted = control.cluster().wanted();
    answer::json(&Settings { settings: SETTINGS.iter().map(|setting| describe(setting, &wanted)).collect() })
}

async fn one<H: ClusterControl>(State(control): State<H>, Path(name): Path<String>) -> Result<Response, AdminError> {
    Ok(answer::json(&describe(named(&name)?, &control.cluster().wanted())))
}

async fn set<H: ClusterControl>(
    State(control): State<H>,
    Path(name): Path<String>,
    body: Body,
) -> Result<Response, AdminError> {
    let setting = named(&name)?;
    let value = match orders::body::<SettingBody>(body).await?.value {
        Value::String(text) => text,
        Value::Number(number) => number.to_string(),
        other => return Err(AdminError::invalid(format!("`value` must be {}, not {other}", setting.expected()))),
    };
    change(&control, setting, Some(stored_form(setting, value).map_err(AdminError::invalid)?)).await
}

/// Converts a duration with units to milliseconds, for the settings that are durations.
fn stored_form(setting: &Setting, value: String) -> Result<String, String> {
    let durations = [SNAPSHOT_INTERVAL, SNAPSHOT_RETENTION, SNAPSHOT_WINDOW, REPLACE_AFTER];
    if durations.contains(setting) && value.contains(char::is_alphabetic) {
        return Ok(abide_api::input::duration(&value)?.as_millis().to_string());
    }
    Ok(value)
}

async fn unset<H: ClusterControl>(State(control): State<H>, Path(name): Path<String>) -> Result<Response, AdminError> {
    change(&control, named(&name)?, None).await
}

async fn change<H: ClusterControl>(
    control: &H,
    setting: &Setting,
    value: Option<String>,
) -> Result<Response, AdminError> {
    let order = SetSetting { name: setting.name.to_owned(), value: value.clone() };
    let shows = |wanted: &Wanted| wanted.settings.get(setting.name) == value.as_ref();
    orders::apply(control, MetaAction::SetSetting(order), shows).await?;
    Ok(answer::json(&describe(setting, &control.cluster().wanted())))
}

fn named(name: &str) -> Result<&'static Setting, AdminError> {
    Setting::named(name).ok_or_else(|| {
        let names: Vec<_> = SETTINGS.iter().map(|setting| setting.name).collect();
        let shown: String = name.chars().take(64).collect();
        AdminError::not_found(format!("there is no setting `{shown}`; expected one of {}", names.join(", ")))
    })
}

fn value(setting: &Setting, wanted: &Wanted) -> Option<String> {
    if *setting == SNAPSHOT_RETENTION {
        return Some(snapshot_retention_ms(&wanted.settings).to_string());
    }
    some(wanted.settings.get(setting.name).map_or(setting.default, String::as_str))
}

fn some(value: &str) -> Option<String> {
    (!value.is_empty()).then(|| value.to_owned())
}

fn describe(setting: &Setting, wanted: &Wanted) -> abide_api::Setting {
    abide_api::Setting {
        name: setting.name.to_owned(),
        value: value(setting, wanted),
        default: some(setting.default),
        set: wanted.settings.contains_key(setting.name),
        expected: setting.expected().to_string(),
        what: setting.what.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_with_units_is_stored_in_milliseconds() {
        for text in ["10m", "PT10M", "600000"] {
            assert_eq!(stored_form(&REPLACE_AFTER, text.into()).unwrap(), "600000");
        }
        assert!(stored_form(&SNAPSHOT_INTERVAL, "10M".into()).is_err());
    }
}
