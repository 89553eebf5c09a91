//! Cluster settings, which apply to all nodes and change without a restart.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_api::{SettingBody, Settings, span};
use abide_model::command::{MetaAction, SetSetting};
use abide_model::setting::{
    MIXED_BUILDS, NODES_WINDOW, PARTITION_BUILDS, REPLACE_AFTER, SETTINGS, SNAPSHOT_INTERVAL, SNAPSHOT_RETENTION,
    SNAPSHOT_WINDOW, Setting,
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
    let deletes_backups = [SNAPSHOT_RETENTION, SNAPSHOT_WINDOW].contains(setting);
    if let Some(ms) = value.parse().ok().filter(|ms| deletes_backups && suggests_other_unit(*ms)) {
        let kept = span(Duration::from_millis(ms));
        return Err(format!("`{ms}` means {kept}, so older backups would be deleted; write the unit, as in `7d`"));
    }
    Ok(value)
}

/// Returns whether a number is hardly meant as milliseconds: it is a small count such as 30, or whole days in seconds.
fn suggests_other_unit(number: u64) -> bool {
    const SECOND_MS: u64 = 1_000;
    const MINUTE_MS: u64 = 60_000;
    const DAY_SECONDS: u64 = 86_400;
    if number < MINUTE_MS {
        !number.is_multiple_of(SECOND_MS)
    } else {
        number.is_multiple_of(DAY_SECONDS) && !number.is_multiple_of(MINUTE_MS)
    }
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
    if *setting == SNAPSHOT_WINDOW {
        return wanted.settings.get(setting.name).or(wanted.settings.get(NODES_WINDOW.name)).cloned();
    }
    if *setting == PARTITION_BUILDS && !wanted.runs_one_build() {
        return some(MIXED_BUILDS);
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

    #[test]
    fn age_of_backups_in_days_or_seconds_without_a_unit_is_refused() {
        for setting in [SNAPSHOT_WINDOW, SNAPSHOT_RETENTION] {
            for text in ["7", "30", "3600", "86400", "604800", "2592000", "31536000"] {
                let refusal = stored_form(&setting, text.into()).unwrap_err();
                assert!(refusal.contains("write the unit"), "{refusal}");
            }
            for text in ["0", "5000", "90000", "3600000", "86400000", "2592000000", "123456789"] {
                assert_eq!(stored_form(&setting, text.into()).unwrap(), text);
            }
        }
        assert_eq!(stored_form(&SNAPSHOT_WINDOW, "30ms".into()).unwrap(), "30");
        assert_eq!(stored_form(&SNAPSHOT_INTERVAL, "30".into()).unwrap(), "30");
    }
}
