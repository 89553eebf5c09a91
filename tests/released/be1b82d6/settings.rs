//! The added settings, and the types of `abide::config`.

use std::ffi::OsString;
use std::time::Duration;

use abide::Config;
use abide::config::{
    Admin, Auth, ByteSize, ClusterConfig, ConfigError, Deployments, Drivers, Fault, Handlers, Ingress, Jwt,
    LambdaConfig, Limits, Log, OnMaxAttempts, Peer, PostgresConfig, Processors, Retention, Retry, Secret, Snapshot,
    Sql, StartupRestore, Storage, Tls, Tracing, Upgrade,
};

const SETTINGS: [(&str, &str); 2] = [("handlers.stop_wait", "7s"), ("upgrade.hold_level", "15")];

fn fields(config: &mut Config) {
    let _: Duration = config.handlers.stop_wait;
    let _: u32 = config.upgrade().hold_level;
    let _: &mut Upgrade = config.upgrade_mut();
}

fn sections(config: &mut Config) {
    config.ingress = Ingress::default();
    config.admin = Admin::default();
    config.peer = Peer::default();
    config.cluster = ClusterConfig::default();
    config.snapshot = Snapshot::default();
    config.limits = Limits::default();
    config.handlers = Handlers::default();
    config.storage = Storage::default();
    config.retention = Retention::default();
    config.retry = Retry::default();
    config.deployments = Deployments::default();
    *config.auth_mut() = Auth::default();
    config.auth_mut().jwt = Jwt::default();
    *config.log_mut() = Log::default();
    *config.tracing_mut() = Tracing::default();
    *config.sql_mut() = Sql::default();
    *config.postgres_mut() = PostgresConfig::default();
    *config.lambda_mut() = LambdaConfig::default();
    *config.upgrade_mut() = Upgrade::default();
}

fn values(config: &mut Config) {
    *config.drivers_mut() = Drivers(2);
    *config.processors_mut() = Processors(2);

    config.storage.cache_bytes = ByteSize::mib(32);
    config.ingress.body_bytes_max = ByteSize(1024);
    let _: usize = config.handlers.object_bytes.bytes();
    let _: Option<ByteSize> = "1 MiB".parse().ok();

    config.postgres_mut().url = Secret::from(String::new());
    let _: &str = config.snapshot.secret_access_key.expose();
    let _: bool = config.tracing().headers.is_empty();
}

fn enums(config: &mut Config) {
    match config.peer.tls {
        Tls::Off | Tls::Allow | Tls::Require => {}
    }
    let _: [StartupRestore; 3] = [config.snapshot.restore, StartupRestore::Never, StartupRestore::IfEmpty];
    let _: [OnMaxAttempts; 3] = [config.retry.on_max_attempts, OnMaxAttempts::Pause, OnMaxAttempts::Kill];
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

#[test]
fn invalid_setting_is_a_fault_with_its_key() {
    let mut config = Config::default();
    config.upgrade_mut().hold_level = u32::MAX;
    let error: ConfigError = config.validate().unwrap_err();
    let fault: &Fault = &error.faults[0];
    let _: [&String; 2] = [&fault.origin, &fault.message];
    assert_eq!(fault.key.as_deref(), Some("upgrade.hold_level"));
}
