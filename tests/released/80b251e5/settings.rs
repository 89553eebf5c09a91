//! The added settings, and the flags of `--check`.

use std::ffi::OsString;
use std::process::Command;
use std::time::Duration;

use abide::{Config, Server};

const SETTINGS: [(&str, &str); 9] = [
    ("processors", "2"),
    ("storage.cache_bytes", "32MiB"),
    ("deployments.hold_time", "2ms"),
    ("auth.masked_names", "x-secret"),
    ("auth.jwt.authorized_parties", "shop"),
    ("auth.jwt.session_lifetime", "1h"),
    ("postgres.services", "Account"),
    ("postgres.url", "postgres://localhost/shop"),
    ("postgres.schema", "reports"),
];

/// The added settings of JWTs need these earlier ones.
const PROVIDER: [(&str, &str); 2] = [("auth.jwt.issuer", "https://example.com"), ("auth.jwt.audience", "shop")];

fn fields(config: &mut Config) {
    let _: [u32; 2] = [config.processors().0, config.founding_partitions()];
    let _: usize = config.processors_mut().count();
    let _ = config.sized_drivers();
    let _: u64 = config.storage.cache_bytes.0;
    let _: [Duration; 2] = [config.deployments.hold_time, config.auth().jwt.session_lifetime];
    let _: [&Vec<String>; 2] = [&config.auth().masked_names, &config.auth().jwt.authorized_parties];
    let _: bool = config.auth().jwt.has_inline_keys();
    let _: &Vec<String> = &config.postgres().services;
    let _ = &config.postgres().url;
    let _: &mut String = &mut config.postgres_mut().schema;
}

#[test]
fn settings_as_flags_and_as_variables_are_equal() {
    let settings = || SETTINGS.into_iter().chain(PROVIDER);
    let flags = settings().map(|(key, value)| OsString::from(format!("--{key}={value}")));
    let variable = |key: &str| format!("ABIDE_{}", key.replace('.', "__").to_uppercase());
    let variables = settings().map(|(key, value)| (variable(key).into(), value.into()));
    let from_flags = Config::parse(flags, std::iter::empty()).unwrap();
    let from_variables = Config::parse(std::iter::empty(), variables).unwrap();
    assert_eq!(format!("{from_flags:?}"), format!("{from_variables:?}"));
}

/// Wrong flags and missing snapshots have the same exit code, so the test reads the message of a child process.
#[test]
fn check_with_every_flag_reaches_its_source() {
    const CHILD: &str = "RELEASED_CHECK_CHILD";
    const CLUSTER: &str = "cl_07f5f172c0282bca15388f92e6c0aa1f";
    if std::env::var_os(CHILD).is_some() {
        let flags = "--check ./absent --json --accept hidden:Cart.coupon --require-rollback --token word \
                     --token-file token --ca ca.pem --cluster";
        assert_eq!(Server::builder().serve_with(flags.split(' ').chain([CLUSTER]).map(OsString::from)), 2.into());
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let output = Command::new(std::env::current_exe().unwrap())
        .arg("check_with_every_flag_reaches_its_source")
        .env(CHILD, "1")
        .current_dir(&folder)
        .output()
        .unwrap();
    assert!(output.status.success() && String::from_utf8_lossy(&output.stderr).contains(CLUSTER), "{output:?}");
}
