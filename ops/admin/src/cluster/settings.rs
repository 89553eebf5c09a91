//! The settings of the cluster, which hold on all nodes and are changed while everything runs.

use std::collections::BTreeMap;

use abide_api::{SettingBody, Settings};
use abide_model::command::{MetaAction, SetSetting};
use abide_model::setting::{REPLACE_AFTER, SETTINGS, SNAPSHOT_INTERVAL, Setting};
use abide_placement::Wanted;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::Response;
use serde_json::Value;

use super::super::answer::{self, AdminError};
use super::{ClusterControl, Shared, orders};

/// The values that hold, by name; null where each node does as its own configuration says.
pub(super) fn values(wanted: &Wanted) -> BTreeMap<String, Option<String>> {
    SETTINGS.iter().map(|setting| (setting.name.to_owned(), value(setting, wanted))).collect()
}

pub(super) async fn list<H: ClusterControl>(State(control): Shared<H>) -> Response {
    let wanted = control.cluster().wanted();
    answer::json(&Settings { settings: SETTINGS.iter().map(|setting| describe(setting, &wanted)).collect() })
}

pub(super) async fn one<H: ClusterControl>(
    State(control): Shared<H>,
    Path(name): Path<String>,
) -> Result<Response, AdminError> {
    Ok(answer::json(&describe(named(&name)?, &control.cluster().wanted())))
}

pub(super) async fn set<H: ClusterControl>(
    State(control): Shared<H>,
    Path(name): Path<String>,
    body: Body,
) -> Result<Response, AdminError> {
    let setting = named(&name)?;
    let value = match orders::body::<SettingBody>(body).await?.value {
        Value::String(text) => text,
        Value::Number(number) => number.to_string(),
        other => return Err(AdminError::invalid(format!("`value` is {}, not {other}", setting.expected()))),
    };
    // Durations are stored in milliseconds.
    let is_duration = [SNAPSHOT_INTERVAL, REPLACE_AFTER].contains(setting);
    let value = if is_duration && value.contains(char::is_alphabetic) {
        abide_api::input::duration(&value).map_err(AdminError::invalid)?.as_millis().to_string()
    } else {
        value
    };
    change(&*control, setting, Some(value)).await
}

pub(super) async fn unset<H: ClusterControl>(
    State(control): Shared<H>,
    Path(name): Path<String>,
) -> Result<Response, AdminError> {
    change(&*control, named(&name)?, None).await
}

async fn change<H: ClusterControl>(
    control: &H,
    setting: &Setting,
    value: Option<String>,
) -> Result<Response, AdminError> {
    let order = SetSetting { name: setting.name.to_owned(), value: value.clone() };
    let shows = |wanted: &Wanted| wanted.settings.get(setting.name) == value.as_ref();
    orders::carry_out(control, MetaAction::SetSetting(order), shows).await?;
    Ok(answer::json(&describe(setting, &control.cluster().wanted())))
}

fn named(name: &str) -> Result<&'static Setting, AdminError> {
    Setting::named(name).ok_or_else(|| {
        let names: Vec<_> = SETTINGS.iter().map(|setting| setting.name).collect();
        let shown: String = name.chars().take(64).collect();
        AdminError::not_found(format!("there is no setting `{shown}`, only {}", names.join(", ")))
    })
}

fn value(setting: &Setting, wanted: &Wanted) -> Option<String> {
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
