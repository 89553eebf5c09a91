//! Settings as editors, Windows and environment files deliver them.

use super::*;

fn from_file(bytes: impl AsRef<[u8]>) -> Result<Parsed, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, bytes).unwrap();
    parse(&["--config", file.path().to_str().unwrap()], &[]).map_err(|error| error.to_string())
}

#[test]
fn file_saved_in_other_ways_gives_the_same_settings() {
    let text = annotated_defaults().replace("partitions = 8", "partitions = 5");
    let expected = parse(&["--partitions", "5"], &[]).map_err(|error| error.to_string());
    let marked = format!("\u{feff}{text}");
    assert_eq!(from_file(&marked), expected);
    for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
        assert_eq!(from_file(marked.encode_utf16().flat_map(bytes).collect::<Vec<_>>()), expected);
    }
    for (old, new) in [
        ("\n", "\r\n"),
        ("\n", "\r"),
        ("\"", "'"),
        ("= false", "= \"FALSE\""),
        ("= false", "= 0"),
        ("= 5\n", "= \"5\"\n"),
        ("= 2.0", "= 2"),
        ("127.0.0.1", "localhost"),
        (" MiB", "M"),
        ("\"1m\"", "\"PT60S\""),
        ("\"off\"", "\"Off\""),
    ] {
        assert!(text.contains(old), "{old}");
        assert_eq!(from_file(text.replace(old, new)), expected, "{new:?}");
    }
}

#[test]
fn file_with_unclear_values_names_the_cause() {
    for (text, cause) in [
        ("data = “x”", "typographic quotes"),
        ("data = \"C:\\new\"", "control character"),
        ("[admin]\nallow_remote = TRUE", "line 2 (`allow_remote`)"),
        ("limits.flows = 10.000", "for example `10000`"),
        ("retention.completed = \"5M\"", "minutes or months"),
    ] {
        let error = from_file(text).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
    assert!(from_file(b"data = \"\xe4\"").unwrap_err().contains("save it as UTF-8"));
}

#[test]
fn invalid_value_of_any_type_gets_one_example() {
    for key in ["retention.completed", "ingress.body_bytes_max", "limits.flows", "admin.allow_remote", "peer.tls"] {
        for value in ["'for example'", "1.5"] {
            let error = from_file(format!("{key} = {value}")).unwrap_err();
            assert_eq!(error.matches("; write for example").count(), 1, "{error}");
        }
    }
}

#[test]
fn secret_with_a_syntax_error_is_not_printed() {
    for rest in
        ["= w777/K+b", "= \"w777", ": w777", "= “w777”", "=\nw777", "= 777777777777777777777777", "= [\"w777\"]"]
    {
        let error = from_file(format!("[snapshot]\nsecret_access_key {rest}\n")).unwrap_err();
        let (_, message) = error.split_once(": ").unwrap();
        assert!(!message.contains("777"), "{error}");
    }
    for flag in ["--snapshot.secret_access_key", "--snapshot.session_token"] {
        assert!(!faults(&[flag, "=", "w777"], &[]).concat().contains("777"));
    }
}

#[test]
fn environment_with_quotes_and_line_ends_gives_the_same_settings() {
    let mut expected = Config { data: "/srv/ada/abide".into(), ..Config::default() };
    expected.ingress.addr.set_port(81);
    expected.admin.allow_remote = true;
    expected.deployments.private = true;
    expected.retry.exponentiation_factor = 1.5;
    expected.handlers.object_bytes = ByteSize(1_500_000_000);
    expected.storage.overlay_bytes = ByteSize::mib(10);
    expected.cluster.join = vec!["[::1]:1".into(), "localhost:2".into()];
    expected.cluster.zone = "West".into();
    let variables = [
        ("\u{feff}ABIDE_DATA", "~/abide"),
        ("ABIDE_INGRESS", "localhost:81"),
        ("ABIDE_ADMIN__ALLOW_REMOTE", "TRUE"),
        ("ABIDE_DEPLOYMENTS__PRIVATE", "1"),
        ("ABIDE_RETRY__EXPONENTIATION_FACTOR", "1.5"),
        ("ABIDE_HANDLERS__OBJECT_BYTES", "1.5 GB"),
        ("ABIDE_STORAGE__OVERLAY_BYTES", "10M"),
        ("ABIDE_JOIN", "[::1]:1, localhost:2"),
        ("ABIDE_CLUSTER__ZONE ", "West"),
    ];
    for form in ["{}", "{}\r", "\"{}\"", "'{}'\r", " {} "] {
        let values = variables.map(|(name, value)| (name, form.replace("{}", value)));
        let env: Vec<_> =
            values.iter().map(|(name, value)| (*name, value.as_str())).chain([("HOME", "/srv/ada")]).collect();
        assert_eq!(config(&[], &env), expected, "{form:?}");
    }
    assert_eq!(config(&["--join", r#"["[::1]:1", "localhost:2"]"#], &[]).cluster.join, expected.cluster.join);
}

#[test]
fn environment_with_comments_gives_the_values_without_them() {
    for (value, zone) in [
        ("eu-1 # the zone", "eu-1"),
        ("eu-1\t#\tzone\r", "eu-1"),
        ("rack #1", "rack #1"),
        ("\"eu-1\" # it's \"west\"", "eu-1"),
        ("'rack #1' # quoted", "rack #1"),
        ("rack#1", "rack#1"),
    ] {
        assert_eq!(config(&[], &[("ABIDE_CLUSTER__ZONE", value)]).cluster.zone, zone, "{value}");
    }
    assert_eq!(config(&[], &[("ABIDE_ADMIN", "9071 # local, see http://wiki")]).admin.addr.port(), 9071);
    assert_eq!(config(&["--cluster.zone", "rack #1"], &[]).cluster.zone, "rack #1");
}

#[test]
fn comment_in_a_variable_is_reported_for_free_text_and_kept_in_secrets() {
    let read = config(
        &[],
        &[
            ("ABIDE_CLUSTER__ZONE", "rack # 1"),
            ("ABIDE_ADMIN", "9071 # local"),
            ("ABIDE_TRACING__HEADERS", "key=a # b"),
        ],
    );
    assert_eq!(read.ignored.iter().map(|fault| fault.origin.as_str()).collect::<Vec<_>>(), ["ABIDE_CLUSTER__ZONE"]);
    assert_eq!(read.tracing.headers.expose(), "key=a # b");
}

#[test]
fn environment_with_unclear_values_gives_an_example() {
    for (name, value, cause) in [
        ("ABIDE_DATA", "~/abide", "HOME is not set"),
        ("ABIDE_DATA", "\"abide", "quote"),
        ("ABIDE_DATA", "abide # the data", "comment"),
        ("ABIDE_DATA", "$HOME/abide", "not expanded"),
        ("ABIDE_INGRESS", ":8080", "`0.0.0.0:8080`"),
        ("ABIDE_ADMIN__ALLOW_REMOTE", "WAHR", "`true` or `false`"),
        ("ABIDE_RETRY__EXPONENTIATION_FACTOR", "1,5", "`2.0`"),
        ("ABIDE_RETENTION__COMPLETED", "3600", "`3600s`"),
    ] {
        let error = faults(&[], &[(name, value)]).concat();
        assert!(error.contains(cause) && error.contains("for example"), "{error}");
    }
}

#[cfg(unix)]
#[test]
fn data_folder_created_with_a_line_end_stays_in_use() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data\r");
    fs::create_dir(&data).unwrap();
    assert_eq!(config(&[], &[("ABIDE_DATA", data.to_str().unwrap())]).data, data);
}
