//! Connection strings, TLS, and the errors of a wrong setup.

use e2e::postgres::{PASSWORD, TestPostgres};

use super::cards::{program, wait_for_status};

/// Starts a node, and checks the status of its projection. No response or log may contain the password.
async fn assert_status(connection: &str, schema: &str, status: &str, cause: &str) {
    let program = program(connection).env("ABIDE_POSTGRES__SCHEMA", schema).env("RUST_LOG", "debug");
    let node = program.start();
    let mut texts = vec![wait_for_status(&node, status, cause).await.to_string(), node.said()];
    for path in ["/now", "/metrics"] {
        texts.push(node.admin.get(path).expect().await.text());
    }
    assert!(texts.iter().all(|text| !text.contains(PASSWORD)), "{texts:?}");
}

/// Gives the server a certificate that is its own authority, as `openssl req -x509` does.
async fn sign_own_certificate(postgres: &TestPostgres, last_year: i32) {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut subject = rcgen::CertificateParams::new([postgres.address.ip().to_string()]).unwrap();
    subject.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    subject.not_after = rcgen::date_time_ymd(last_year, 1, 1);
    std::fs::write(postgres.path("data/server.crt"), subject.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(postgres.path("data/server.key"), key.serialize_pem()).unwrap();
    postgres.rows("SELECT pg_reload_conf()").await;
}

#[tokio::test]
async fn connection_strings_of_each_form_connect_or_name_the_cause() {
    let Some(postgres) = TestPostgres::start().await else { return };
    let setup = format!(
        r"CREATE ROLE odd LOGIN SUPERUSER PASSWORD '{PASSWORD}@/?#% ''\é';
          CREATE ROLE guest LOGIN PASSWORD '{PASSWORD}';
          CREATE SCHEMA granted AUTHORIZATION guest; CREATE SCHEMA taken; CREATE TABLE taken.gift_card AS SELECT 1"
    );
    postgres.rows(&setup).await;
    let url = postgres.url();
    let address = postgres.address;
    let path = |name: &str| postgres.path(name).display().to_string();
    let login = format!(r"port = {} dbname=postgres user=odd password='{PASSWORD}@/?#% \'\\é'", address.port());
    // The address is given, so the name is only compared with the certificate.
    let misnamed = format!("{login} host=localhost hostaddr={} sslrootcert={}", address.ip(), path("ca.pem"));

    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = listener.local_addr().unwrap();
    let passwords = format!("*:*:*:odd:wrong\n{address}:*:tester:{PASSWORD}\n");
    std::fs::write(postgres.path("passwords"), passwords).unwrap();

    // Channel binding fails without TLS, so it shows that a connection is encrypted.
    let accepted = [
        format!("postgresql://odd:{PASSWORD}%40%2F%3F%23%25%20'%5C%C3%A9@{address}/postgres?sslmode=disable"),
        format!("{url}?sslmode=require&channel_binding=require&pgbouncer=true"),
        format!("{url}?sslmode=verify-full&sslrootcert={}", path("ca.pem")),
        format!("{misnamed} sslmode=verify-ca target_session_attrs=primary ssl_max_protocol_version=TLSv1.2"),
        format!("host={} {login} sslmode=require", path("")),
        format!("postgres://tester@{silent},{address}/postgres?connect_timeout=1&passfile={}", path("passwords")),
    ];
    for (number, connection) in accepted.iter().enumerate() {
        assert_status(connection, &format!("Case \"{number}\""), "current", "").await;
    }
    let services = format!(
        "[before]\nport=x\n[shop]\n# ours\nhost={}\nport={}\nuser=tester\npassword={PASSWORD}\ndbname=replaced\n\
         [after]\nsslmode=x",
        address.ip(),
        address.port()
    );
    std::fs::write(postgres.path("services"), services).unwrap();
    let named = program("postgres:///postgres?service=shop").env("PGSERVICEFILE", path("services"));
    wait_for_status(&named.env("ABIDE_POSTGRES__SCHEMA", "named").start(), "current", "").await;
    let guest = url.replace("tester", "guest");
    assert_status(&guest, "granted", "current", "").await;

    for (connection, cause) in [
        (url.replace('@', "x@"), "password authentication failed for user \"tester\""),
        (guest, "permission denied for database"),
        (format!("{url}?sslmode=require&sslrootcert={}", path("other-ca.pem")), "no trusted authority"),
        (format!("{url}?sslmode=verify-full"), "no trusted authority"),
        (format!("{url}?target_session_attrs=standby"), "does not match `target_session_attrs`"),
        (format!("{misnamed} sslmode=verify-full"), "not among the alternative names"),
    ] {
        assert_status(&connection, "abide", "failing", cause).await;
    }
    assert_status(&url, "taken", "failing", r#""taken"."gift_card" already exists"#).await;
    assert_eq!(postgres.rows("TABLE taken.gift_card").await, ["1"]);

    for (last_year, roots, status, cause) in [
        (4000, "data/server.crt", "current", ""),
        (4000, "ca.pem", "failing", "no trusted authority"),
        (2001, "data/server.crt", "failing", "has expired"),
    ] {
        sign_own_certificate(&postgres, last_year).await;
        assert_status(&format!("{url}?sslmode=verify-full&sslrootcert={}", path(roots)), "own", status, cause).await;
    }
}
