//! The example of the guide on Postgres, and the projections with which a node refuses to start.

use abide::prelude::*;
use abide::{Config, Postgres, Server, ServerBuilder};
use samples::bank::Account;

// ANCHOR: project
#[object]
struct Invoice {
    customer: String,
    cents: i64,
    issued_at: Millis,
    is_paid: bool,
}

#[handlers]
impl Invoice {
    fn issue(&mut self, cx: &mut Turn, (customer, cents): (String, i64)) {
        *self = Self { customer, cents, issued_at: cx.now(), is_paid: false };
    }

    fn pay(&mut self, _cx: &mut Turn) {
        self.is_paid = true;
    }
}

fn server() -> ServerBuilder {
    let database = Postgres::from_env("DATABASE_URL").timestamptz("issued_at");
    Server::builder().bind::<Invoice>().project::<Invoice>(database)
}
// ANCHOR_END: project

// ANCHOR: times
fn with_times() -> Postgres {
    Postgres::new("host=localhost").timestamptz("opened_at").date("due").timestamptz("visits.value")
}
// ANCHOR_END: times

#[object]
struct LongWinded {
    a_field_whose_name_has_more_than_the_63_bytes_that_postgres_keeps_1: u8,
    a_field_whose_name_has_more_than_the_63_bytes_that_postgres_keeps_2: u8,
}

#[handlers]
impl LongWinded {
    fn touch(&mut self, _cx: &mut Turn) {}
}

fn bank(database: Postgres) -> ServerBuilder {
    Server::builder().bind::<Account>().project::<Account>(database)
}

async fn assert_refused(server: ServerBuilder, cause: &str) {
    // Projections are checked first. If one is accepted, the invalid setting still prevents every connection.
    let error = server.config(Config { partitions: u32::MAX, ..Config::default() }).start().await.err().unwrap();
    assert!(error.to_string().contains(cause), "{cause}: {error}");
    assert!(!format!("{error} {error:?}").contains("hunter"), "{error:?}");
}

#[test]
fn projection_without_a_node_needs_no_database() {
    assert!(server().into_registry().get("Invoice").is_some());
}

#[tokio::test]
async fn malformed_connection_string_is_refused_without_its_password() {
    for (connection, cause) in [
        ("", "has no `host`"),
        ("mysql://app:hunter@localhost/db", "neither"),
        ("postgres://app:12/hunter@localhost/db", "percent-encode"),
        ("postgres://app:12?hunter@localhost/db", "percent-encode"),
        ("postgres://app:hunter", "invalid `port`"),
        ("postgres://app:hunter@[::1]/db?sslmode=on", "invalid `sslmode`"),
        ("postgres://app:hunter@[::1]:1/db?sslrootcert=missing.pem", "the file in `sslrootcert`"),
        ("host=localhost password=two hunter=words", "unsupported parameter after `password`"),
        ("host=localhost user= password=hunter", "invalid `user`"),
        ("host=localhost password='hunter", "quote"),
    ] {
        let database = Postgres::new(connection);
        assert!(!format!("{database:?}").contains("hunter"));
        assert_refused(bank(database), cause).await;
    }
    assert_refused(bank(Postgres::from_env("postgres://app:hunter@localhost")), "name of a variable").await;
    assert_refused(bank(Postgres::from_env("UNSET_DATABASE")), "`UNSET_DATABASE` is not set").await;
}

#[tokio::test]
async fn unbound_repeated_or_colliding_projection_is_refused() {
    let database = || Postgres::new("host=localhost");
    assert_refused(Server::builder().project::<Account>(database()), "not bound").await;
    assert_refused(bank(database()).project::<Account>(database()), "twice").await;
    assert_refused(bank(with_times()), "no column `due`").await;
    assert_refused(bank(database().name("positions")), "need the name `positions`").await;
    assert_refused(bank(database().name("é".repeat(30))), "63 bytes").await;
    assert_refused(Server::builder().bind::<LongWinded>().project::<LongWinded>(database()), "two fields").await;
}
