mod spellings;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::source::known;
use super::text::descriptions;
use super::*;

fn parse(args: &[&str], env: &[(&str, &str)]) -> Result<Parsed, ConfigError> {
    Config::parse(
        args.iter().map(OsString::from),
        env.iter().map(|(name, value)| (OsString::from(name), OsString::from(value))),
    )
}

fn config(args: &[&str], env: &[(&str, &str)]) -> Config {
    match parse(args, env) {
        Ok(Parsed::Run(config)) => *config,
        other => panic!("{other:?}"),
    }
}

fn faults(args: &[&str], env: &[(&str, &str)]) -> Vec<String> {
    parse(args, env).unwrap_err().faults.iter().map(ToString::to_string).collect()
}

#[test]
fn parse_without_sources_returns_defaults() {
    assert_eq!(config(&[], &[("PATH", "/bin"), ("HOME", "/")]), Config::default());
    assert_eq!(Config::default().validate(), Ok(()));
}

#[test]
fn key_set_in_a_variable_is_no_path_or_url() {
    let keys = "{\n\"keys\": [{\"x5u\": \"http://id.example\"}]\n}";
    let env =
        [("ABIDE_AUTH__JWT__ISSUER", "test"), ("ABIDE_AUTH__JWT__AUDIENCE", "abide"), ("ABIDE_AUTH__JWT__KEYS", keys)];
    assert_eq!(config(&[], &env).auth.jwt.keys, keys);
}

#[test]
fn masked_name_or_session_lifetime_out_of_range_is_refused() {
    for (variable, value, setting) in [
        ("ABIDE_AUTH__MASKED_NAMES", "X-Abide-Caller", "auth.masked_names"),
        ("ABIDE_AUTH__MASKED_NAMES", "x-token: a", "auth.masked_names"),
        ("ABIDE_AUTH__JWT__SESSION_LIFETIME", "13h", "auth.jwt.session_lifetime"),
        ("ABIDE_AUTH__JWT__SESSION_LIFETIME", "0s", "auth.jwt.session_lifetime"),
    ] {
        let issuer = ("ABIDE_AUTH__JWT__ISSUER", "https://id.example");
        let faults = faults(&[], &[issuer, ("ABIDE_AUTH__JWT__AUDIENCE", "abide"), (variable, value)]);
        assert!(faults.len() == 1 && faults[0].contains(setting), "{faults:?}");
    }
}

#[test]
fn later_sources_win() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("abide.toml");
    fs::write(
        &file,
        "data = \"from-file\"\npartitions = 2\n[ingress]\naddr = \"127.0.0.1:1\"\n[handlers]\nidle = \"5s\"\nthreads = 3\n",
    )
    .unwrap();
    let read = config(
        &["--config", file.to_str().unwrap(), "--partitions=4", "--limits.flows", "7"],
        &[("ABIDE_PARTITIONS", "3"), ("ABIDE_INGRESS", "127.0.0.1:2"), ("ABIDE_HANDLERS__IDLE", "6s")],
    );
    assert_eq!(read.data, Path::new("from-file"));
    assert_eq!(read.partitions, 4);
    assert_eq!(read.ingress.addr.port(), 2);
    assert_eq!(read.handlers.idle, Duration::from_secs(6));
    assert_eq!(read.handlers.threads, 3);
    assert_eq!(read.limits.flows, 7);
    let by_environment = config(&[], &[("ABIDE_CONFIG", file.to_str().unwrap())]);
    assert_eq!(by_environment.partitions, 2);
}

#[test]
fn environment_with_cli_addresses_is_ignored() {
    let env = [("ABIDE_ADMIN", "http://10.0.0.1:9070"), ("ABIDE_INGRESS", "10.0.0.1:8080,10.0.0.2:8080")];
    assert_eq!(config(&[], &env), Config::default());
    assert_eq!(config(&[], &[("ABIDE_ADMIN", "127.0.0.1:1")]).admin.addr.port(), 1);
}

#[test]
fn secrets_are_not_printed() {
    let env = [("ABIDE_SNAPSHOT__ACCESS_KEY_ID", "key"), ("ABIDE_SNAPSHOT__SECRET_ACCESS_KEY", "geheim")];
    let read = config(&[], &env);
    assert_eq!(read.snapshot.secret_access_key.expose(), "geheim");
    assert!(!format!("{read:?}").contains("geheim"));
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a.toml");
    fs::write(&file, "[snapshot]\nsecret_access_key = 12345\nto = \"s3://X\"\n").unwrap();
    let text = faults(&["--config", file.to_str().unwrap()], &[]).join("\n");
    assert!(text.contains("`snapshot.secret_access_key` is not a string") && !text.contains("12345"), "{text}");
    let text = faults(&["--snapshot.to", "s3://X"], &env[..1]).join("\n");
    assert!(text.contains("`snapshot.to` cannot be used"), "{text}");
    assert!(text.contains("`snapshot.secret_access_key` must be set together"), "{text}");
}

#[test]
fn access_key_with_google_or_azure_is_refused() {
    let key = [("ABIDE_SNAPSHOT__ACCESS_KEY_ID", "id"), ("ABIDE_SNAPSHOT__SECRET_ACCESS_KEY", "geheim")];
    for location in ["gs://bucket", "az://container"] {
        let text = faults(&["--snapshot.to", location], &key).join("\n");
        // A build without the store's feature refuses the location instead.
        let is_built = location.parse::<abide_snapshot::Location>().is_ok();
        assert_eq!(text.contains("`snapshot.access_key_id` is only for `s3://`"), is_built, "{text}");
    }
}

#[test]
fn all_faults_are_listed_together() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a.toml");
    fs::write(&file, "[ingress]\nadr = \"127.0.0.1:1\"\nbody_bytes_max = \"33 MiB\"\n[handlers]\nidle = 5\n").unwrap();
    let path = file.to_str().unwrap();
    let faults = faults(
        &["--config", path, "--partitions", "many", "--no-such-thing", "1", "stray", "--admin", "0.0.0.0:9070"],
        &[("ABIDE_LIMITS__FLOWS", "0"), ("ABIDE_LIMITS", "3")],
    );
    let text = faults.join("\n");
    assert_eq!(faults.len(), 9, "{text}");
    for part in [
        "a.toml: `ingress.adr` is unknown; did you mean `ingress.addr`?",
        "a.toml: `ingress.body_bytes_max` must be between 1 B and 32 MiB",
        "a.toml: `handlers.idle` = 5: invalid type: integer `5`, expected a string",
        "--partitions: `partitions` = \"many\": invalid type",
        "--no-such-thing: `no_such_thing` is unknown; the nearest setting is",
        "stray: is not a flag",
        "ABIDE_LIMITS__FLOWS: `limits.flows` must be at least 1",
        "ABIDE_LIMITS: `limits` is a section, not a setting; it has `limits.flows`, `limits.list_index`, `limits.outstanding`",
        "--admin: `admin.addr` is not a loopback address",
    ] {
        assert!(text.contains(part), "{part}\nis missing in\n{text}");
    }
}

#[test]
fn admin_on_remote_address_requires_opt_in() {
    let opened = config(&["--admin", "0.0.0.0:9070", "--admin.allow-remote", "true"], &[]);
    assert!(opened.admin.allow_remote);
    assert!(faults(&["--admin", "192.168.0.1:9070"], &[])[0].contains("admin.allow_remote = true"));
    config(&["--admin", "[::1]:9070"], &[]);
}

#[test]
fn lists_are_separated_by_commas() {
    assert_eq!(config(&[], &[("ABIDE_ADMIN__HOSTS", "a.example, b")]).admin.hosts, ["a.example", "b"]);
    assert!(faults(&["--admin.hosts", "http://a:1"], &[])[0].contains("without scheme or port"));
}

#[test]
fn file_missing_or_malformed_is_reported() {
    assert!(faults(&["--config", "no/such/file"], &[])[0].contains("cannot be read"));
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a.toml");
    fs::write(&file, "x = = 1").unwrap();
    assert!(faults(&["--config", file.to_str().unwrap()], &[])[0].contains("line 1"));
    assert!(faults(&["--config"], &[])[0].contains("needs a value"));
    assert!(faults(&["--ingres", "127.0.0.1:1"], &[])[0].contains("did you mean `ingress`?"));
}

#[test]
fn help_and_version_flags_are_recognized() {
    assert_eq!(parse(&["--help"], &[]), Ok(Parsed::Help));
    assert_eq!(parse(&["-V"], &[]), Ok(Parsed::Version));
    assert!(usage().contains("storage.reserve_bytes = \"256 MiB\""));
}

#[test]
fn kubernetes_service_links_are_ignored() {
    let links = [
        ("ABIDE_SERVICE_HOST", "10.0.0.1"),
        ("ABIDE_SERVICE_PORT_HTTP", "80"),
        ("ABIDE_PORT", "tcp://10.0.0.1:80"),
        ("ABIDE_PORT_80_TCP_ADDR", "10.0.0.1"),
        ("ABIDE_INGRESS_SERVICE_HOST", "10.0.0.1"),
    ];
    assert_eq!(config(&[], &links), Config::default());
}

#[test]
fn variable_named_like_an_added_section_is_reported_and_ignored() {
    let read = config(&[], &[("ABIDE_LOG", "debug"), ("ABIDE_TRACING", "1")]);
    assert_eq!(read.ignored.len(), 2);
    assert!(read.ignored[0].to_string().contains("`log.format`"));
}

#[test]
fn misspelled_auth_switch_is_refused() {
    for name in ["ABIDE_AUTH_REQUIRED", "ABIDE_AUTH__REQUIRE"] {
        assert!(faults(&[], &[(name, "true")])[0].contains("`auth.required`"), "{name}");
    }
    assert_eq!(config(&[], &[("ABIDE_AUTH_TOKEN", "x")]).ignored.len(), 1);
}

#[test]
fn misspelled_protection_of_data_is_refused() {
    for (name, meant) in [
        ("ABIDE_SNAPSHOT_TO", "`snapshot.to`"),
        ("ABIDE_SNAPSHOTS__KEY", "`snapshot.key`"),
        ("ABIDE_RETENTION_COMPLETED", "`retention.completed`"),
        ("ABIDE_AUTH_JWT_ISSUER", "`auth.jwt.issuer`"),
        ("ABIDE_PEER_TLS", "`peer.tls`"),
    ] {
        assert!(faults(&[], &[(name, "x")])[0].contains(meant), "{name}");
    }
}

#[test]
fn misspelled_hold_is_refused() {
    for name in ["ABIDE_UPGRADE_HOLD_LEVEL", "ABIDE_UPGRADE__HOLD__LEVEL", "ABIDE_HOLD_LEVEL"] {
        assert!(faults(&[], &[(name, "14")])[0].contains("`upgrade.hold_level`"), "{name}");
    }
}

#[test]
fn hold_outside_the_levels_of_this_build_is_refused_with_the_remedy() {
    const NAME: &str = "ABIDE_UPGRADE__HOLD_LEVEL";
    let (floor, newest) = (u32::from(abide_model::codec::FLOOR), abide_model::codec::features());
    for level in [0, floor, newest] {
        assert_eq!(config(&[], &[(NAME, &level.to_string())]).upgrade.hold_level, level);
    }
    for level in [floor - 1, newest + 1] {
        let fault = &faults(&[], &[(NAME, &level.to_string())])[0];
        assert!(
            fault.contains(NAME) && fault.contains(&format!("Remove the setting, or set it to {floor}")),
            "{fault}"
        );
    }
}

#[test]
fn unknown_variables_are_reported_and_ignored() {
    let read = config(&[], &[("ABIDE_VERSION", "1.2"), ("ABIDE_PARTITION", "3"), ("ABIDE_PARTITIONS", "4")]);
    let warnings: Vec<_> = read.ignored.iter().map(ToString::to_string).collect();
    assert_eq!((read.partitions, warnings.len()), (4, 2));
    assert_eq!(warnings[0], "ABIDE_PARTITION: `partition` is unknown; did you mean `partitions`?");
}

#[test]
fn every_setting_is_documented() {
    let descriptions = descriptions();
    assert_eq!(descriptions[0].0, "data");
    for (key, text) in &descriptions {
        assert!(text.ends_with('.'), "`{key}` needs a doc comment");
    }
    let documented: BTreeSet<_> = descriptions.into_iter().map(|(key, _)| key).collect();
    assert_eq!(documented, known().into_keys().collect());
}

#[test]
fn processors_size_a_new_cluster_but_require_no_partitions() {
    for (processors, drivers, partitions) in [("1", 1, 8), ("16", 4, 32)] {
        let read = config(&[], &[("ABIDE_PROCESSORS", processors)]);
        assert_eq!((read.sized_drivers().count(), read.founding_partitions()), (drivers, partitions));
        assert_eq!(read.required_partitions(), None);
    }
    let given = config(&["--processors", "16", "--drivers", "2", "--partitions", "8"], &[]);
    assert_eq!((given.sized_drivers().count(), given.founding_partitions()), (2, 8));
    let unset = config(&[], &[("ABIDE_PROCESSORS", "0")]);
    assert_eq!((unset.sized_drivers().count(), unset.founding_partitions()), (unset.drivers.count(), unset.partitions));
}

#[test]
fn partitions_are_required_only_if_given() {
    assert_eq!(config(&[], &[]).required_partitions(), None);
    assert_eq!(config(&["--partitions", "8"], &[]).required_partitions(), Some(8));
    assert_eq!(config(&[], &[("ABIDE_PARTITIONS", "8")]).required_partitions(), Some(8));
    assert_eq!(Config { partitions: 3, ..Config::default() }.required_partitions(), Some(3));
}

#[test]
fn annotated_defaults_parse_to_defaults() {
    let text = annotated_defaults();
    assert_eq!(toml::from_str::<Config>(&text).unwrap(), Config::default());
    assert!(text.lines().all(|line| line.len() <= 120));
}

#[test]
fn committed_defaults_file_is_current() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../ops/abide.toml");
    if std::env::var_os("BLESS").is_some() {
        fs::write(path, annotated_defaults()).unwrap();
    }
    assert!(
        fs::read_to_string(path).unwrap() == annotated_defaults(),
        "{path} is not current: run the tests with BLESS=1"
    );
}

#[test]
fn origin_is_valid_only_in_browser_form() {
    for text in ["*", "https://app.example", "http://localhost:3000", "http://[::1]:3000", "capacitor://localhost"] {
        assert!(is_origin(text), "{text}");
    }
    for text in
        ["", "app.example", "https://app.example/", "https://a.example/b", "null", "https://", "http://u@a", "**"]
    {
        assert!(!is_origin(text), "{text}");
    }
}
