//! The added settings.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use abide::Config;

const SETTINGS: [(&str, &str); 13] = [
    ("auth.anonymous_rate", "7"),
    ("handlers.stuck_after", "9s"),
    ("handlers.paused", "Basket/a/add"),
    ("handlers.quarantine_keys_max", "5"),
    ("lambda.roles", "arn:aws:iam::123456789012:role/*"),
    ("lambda.external_id", "shop"),
    // The added settings of snapshots need this earlier one.
    ("snapshot.to", "./backups"),
    ("snapshot.restore", "if-empty"),
    ("snapshot.stop_timeout", "3s"),
    ("snapshot.heartbeat", "4s"),
    ("snapshot.key", "plain"),
    ("snapshot.window", "1h"),
    ("snapshot.compress_all", "true"),
];

fn fields(config: &mut Config) {
    let _: [u32; 2] = [config.auth().anonymous_rate, config.handlers.quarantine_keys_max];
    let _: Duration = config.handlers.stuck_after;
    let _: [&Vec<String>; 2] = [&config.handlers.paused, &config.lambda().roles];
    let _: &mut String = &mut config.lambda_mut().external_id;

    let snapshot = &config.snapshot;
    let _ = snapshot.restore;
    let _: [Duration; 3] = [snapshot.stop_timeout, snapshot.heartbeat, snapshot.window];
    let _: &PathBuf = &snapshot.key;
    let _: Option<_> = snapshot.key_file();
    let _: bool = snapshot.compress_all;
}

#[test]
fn settings_as_flags_and_as_variables_are_equal() {
    let flags = SETTINGS.into_iter().map(|(key, value)| OsString::from(format!("--{key}={value}")));
    let variable = |key: &str| format!("ABIDE_{}", key.replace('.', "__").to_uppercase());
    let variables = SETTINGS.into_iter().map(|(key, value)| (variable(key).into(), value.into()));
    let from_flags = Config::parse(flags, std::iter::empty()).unwrap();
    let from_variables = Config::parse(std::iter::empty(), variables).unwrap();
    assert_eq!(from_flags, from_variables);
}
