//! The changes that only stored values show: those inside types that hide their structure, and random defaults.

use std::sync::atomic::{AtomicU64, Ordering};

use abide::StartError;

use super::nodes::with_cluster;
use super::*;
use crate::SECOND;
use crate::changed_names::nodes::{config, start};
use crate::rolling::NODES;

/// Returns a server whose fields hold a `Payment` with these attributes and variants.
macro_rules! paying {
    ($(#[$attribute:meta])* $($variant:ident { $($member:tt)* }),*) => {{
        #[derive(Serialize, Deserialize)]
        $(#[$attribute])*
        enum Payment {
            $($variant { $($member)* }),*
        }

        release!(() { last: Option<Payment>, by_payer: BTreeMap<String, Payment>, all: Map<String, Payment> })
    }};
}

fn tagged() -> ServerBuilder {
    paying!(#[serde(tag = "type")] Card { cents: u64, note: Option<String> })
}

fn tagged_renamed() -> ServerBuilder {
    paying!(#[serde(tag = "type")] Card {
        cents: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        remark: Option<String>,
    })
}

fn tagged_extended() -> ServerBuilder {
    paying!(#[serde(tag = "type")] Card { cents: u64, note: Option<String>, tip: Option<u64> }, Cash {})
}

fn card() -> Value {
    json!({"type": "Card", "cents": 5, "note": "gift"})
}

/// Runs `test` after `release` has stored `state` under the key `a`.
fn with_state(release: ServerBuilder, state: Value, test: impl AsyncFnOnce(World)) {
    release.into_world().run(async |world| {
        set(&world.client(), "a", state).await;
        test(world).await;
    });
}

fn next_number() -> u64 {
    static NUMBER: AtomicU64 = AtomicU64::new(0);
    NUMBER.fetch_add(1, Ordering::Relaxed)
}

#[test]
fn renamed_member_of_a_tagged_enum_is_refused_without_naming_keys() {
    let state = json!({"last": card(), "by_payer": {"ada@example.org": card()}, "all": {"first": card()}});
    with_state(tagged(), state, async |world| {
        let paths = ["Wallet.all[].note", "Wallet.by_payer[].note", "Wallet.last.note"];
        assert_eq!(refused(&world, tagged_renamed()), paths);

        let aliased =
            paying!(#[serde(tag = "type")] Card { cents: u64, #[serde(alias = "note")] remark: Option<String> });
        world.deploy(aliased.into_world()).await;
        assert_eq!(refused(&world, tagged_renamed()), paths);
    });
}

#[test]
fn renamed_member_of_a_tagged_enum_in_the_rows_of_a_log_is_refused() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Event {
        Paid { note: Option<String> },
    }

    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum RenamedEvent {
        Paid { remark: Option<String> },
    }

    #[object]
    struct Ledger {
        events: abide::Log<Event>,
    }

    #[handlers]
    impl Ledger {
        fn pay(&mut self, _cx: &mut Turn, note: String) {
            self.events.push(Event::Paid { note: Some(note) });
        }
    }

    World::builder().bind::<Ledger>().run(async |world| {
        world.client().object::<Ledger>("a").pay("gift".to_owned()).await.unwrap();
        assert_eq!(
            refused(&world, release!("Ledger" () { events: abide::Log<RenamedEvent> })),
            ["Ledger.events[].note"]
        );
    });
}

#[test]
fn renamed_variant_of_a_tagged_enum_is_refused() {
    with_state(tagged(), json!({"last": card(), "all": {"first": card()}}), async |world| {
        let renamed = paying!(#[serde(tag = "type")] Credit { cents: u64, note: Option<String> });
        assert_eq!(refused(&world, renamed), ["Wallet.all[]", "Wallet.last"]);
    });
}

#[test]
fn renamed_member_of_an_untagged_or_adjacently_tagged_enum_is_refused() {
    let untagged = paying!(#[serde(untagged)] Card { note: Option<String> });
    with_state(untagged, json!({"last": {"note": "gift"}}), async |world| {
        assert_eq!(refused(&world, paying!(#[serde(untagged)] Card { remark: Option<String> })), ["Wallet.last.note"]);
    });

    let adjacent = paying!(#[serde(tag = "t", content = "c")] Card { note: Option<String> });
    with_state(adjacent, json!({"last": {"t": "Card", "c": {"note": "gift"}}}), async |world| {
        let renamed = paying!(#[serde(tag = "t", content = "c")] Card { remark: Option<String> });
        assert_eq!(refused(&world, renamed), ["Wallet.last.c.note"]);
    });
}

#[test]
fn renamed_member_inside_flatten_is_refused() {
    macro_rules! living {
        ($member:ident) => {{
            #[derive(Default, Serialize, Deserialize)]
            struct Address {
                $member: Option<String>,
            }

            #[derive(Default, Serialize, Deserialize)]
            struct Profile {
                #[serde(flatten)]
                address: Address,
            }

            release!(() { profile: Profile })
        }};
    }

    with_state(living!(zip), json!({"profile": {"zip": "8001"}}), async |world| {
        assert_eq!(refused(&world, living!(postcode)), ["Wallet.profile.zip"]);
    });
}

#[test]
fn member_of_an_enum_that_the_object_flattens_may_go_but_not_be_renamed() {
    macro_rules! flattening {
        ($($member:ident),*) => {{
            #[derive(Default, Serialize, Deserialize)]
            #[serde(tag = "status")]
            enum Status {
                #[default]
                Open,
                Closed { $($member: Option<String>),* },
            }

            release!(() { #[serde(flatten)] status: Status })
        }};
    }

    with_state(flattening!(reason), json!({"status": "Closed", "reason": "moved"}), async |world| {
        assert_eq!(refused(&world, flattening!(cause)), ["Wallet.reason"]);
        world.deploy(flattening!().into_world()).await;
        world.deploy(flattening!(cause).into_world()).await;
    });
}

#[test]
fn rollback_over_new_members_and_variants_starts_and_so_does_its_successor() {
    with_state(tagged(), json!({"last": card()}), async |world| {
        world.deploy(tagged_extended().into_world()).await;
        set(&world.client(), "b", json!({"last": {"type": "Card", "cents": 5, "tip": 1}})).await;
        set(&world.client(), "c", json!({"last": {"type": "Cash"}})).await;
        world.deploy(tagged().into_world()).await;

        assert_eq!(refused(&world, tagged_renamed()), ["Wallet.last.note"]);
        world.deploy(paying!(#[serde(tag = "type")] Card { cents: u64, note: Option<String> }).into_world()).await;
    });
}

#[test]
fn successor_of_a_rolling_rollback_starts_over_values_from_that_rollback() {
    with_cluster(tagged(), json!({"last": card()}), async |trio| {
        for node in 0..NODES {
            trio.try_deploy(node, tagged_extended().into_registry()).await.unwrap();
        }
        trio.try_deploy(0, tagged().into_registry()).await.unwrap();
        trio.advance(SECOND * 6).await;
        trio.lead(1).await;
        set(&trio.client(1).await, "b", json!({"last": {"type": "Cash"}})).await;
        for node in 1..NODES {
            trio.try_deploy(node, tagged().into_registry()).await.unwrap();
        }
        trio.advance(SECOND * 6).await;

        let rebuilt = paying!(#[serde(tag = "type")] Card { cents: u64, note: Option<String> });
        trio.try_deploy(0, rebuilt.into_registry()).await.unwrap();
    });
}

#[test]
fn leftover_of_a_rollback_excuses_no_renamed_variant() {
    with_state(tagged(), json!({"last": card()}), async |world| {
        world.deploy(tagged_extended().into_world()).await;
        set(&world.client(), "b", json!({"last": {"type": "Cash"}})).await;
        world.deploy(tagged().into_world()).await;

        assert_eq!(
            refused(
                &world,
                paying!(
                    #[serde(tag = "type")]
                    Credit { cents: u64 }
                )
            ),
            ["Wallet.last"]
        );
    });
}

#[test]
fn accepted_loss_of_a_variant_excuses_no_later_rename() {
    with_state(tagged(), json!({"last": card()}), async |world| {
        world
            .deploy(
                paying!(
                    #[serde(tag = "type")]
                    Cash {}
                )
                .accept_loss("Wallet.last")
                .into_world(),
            )
            .await;
        set(&world.client(), "b", json!({"last": {"type": "Cash"}})).await;
        world
            .deploy(
                paying!(
                    #[serde(tag = "type")]
                    Cash {}
                )
                .into_world(),
            )
            .await;

        assert_eq!(
            refused(
                &world,
                paying!(
                    #[serde(tag = "type")]
                    Coins {}
                )
            ),
            ["Wallet.last"]
        );
    });
}

#[test]
fn accepted_loss_inside_a_tagged_enum_is_remembered() {
    with_state(tagged(), json!({"last": card()}), async |world| {
        world.deploy(tagged_renamed().accept_loss("Wallet.last.note").into_world()).await;
        world.deploy(tagged().into_world()).await;
        world
            .deploy(
                paying!(
                    #[serde(tag = "type")]
                    Card { cents: u64 }
                )
                .into_world(),
            )
            .await;
    });
}

#[tokio::test]
async fn node_refuses_a_rename_inside_a_tagged_enum_and_starts_a_rollback() {
    let data = tempfile::tempdir().unwrap();
    let node = start(data.path(), tagged()).await;
    set(&node.client(), "a", json!({"last": card()})).await;
    node.stop().await;

    let Err(StartError::StoredTypes(refusal)) = tagged_renamed().config(config(data.path())).start().await else {
        panic!("the build was not refused");
    };
    assert!(refusal.to_string().contains("#[serde(alias = \"note\")]"), "{refusal}");

    let node = start(data.path(), tagged_extended()).await;
    set(&node.client(), "b", json!({"last": {"type": "Card", "cents": 5, "tip": 1}})).await;
    node.stop().await;
    start(data.path(), tagged()).await.stop().await;
}

#[test]
fn new_member_with_a_random_default_is_refused_where_a_stored_value_lacks_it() {
    #[derive(Serialize, Deserialize)]
    struct Line {
        cents: u64,
    }

    #[derive(Serialize, Deserialize)]
    struct NumberedLine {
        cents: u64,
        #[serde(default = "next_number")]
        id: u64,
    }

    let numbered = || {
        release!(() {
            #[serde(default = "next_number")]
            id: u64,
            lines: Vec<NumberedLine>,
            all: Map<String, NumberedLine>
        })
    };
    with_state(
        release!(() { lines: Vec<Line>, all: Map<String, Line> }),
        json!({"lines": [{"cents": 1}]}),
        async |world| {
            assert_eq!(refused(&world, numbered()), ["Wallet.id", "Wallet.lines[].id"]);
            set(&world.client(), "b", json!({"all": {"first": {"cents": 1}}})).await;
            assert_eq!(refused(&world, numbered()), ["Wallet.all[].id", "Wallet.id", "Wallet.lines[].id"]);
            world.deploy(numbered().accept_loss("Wallet").into_world()).await;
        },
    );
}

#[test]
fn new_member_with_a_default_from_a_coarse_clock_is_refused_and_a_fixed_time_starts() {
    fn unix_seconds() -> u64 {
        std::time::UNIX_EPOCH.elapsed().unwrap().as_secs()
    }

    fn launch_seconds() -> u64 {
        1_799_400_000
    }

    #[derive(Serialize, Deserialize)]
    struct Line {}

    #[derive(Serialize, Deserialize)]
    struct Audit {
        created: u64,
    }

    impl Default for Audit {
        fn default() -> Self {
            Self { created: unix_seconds() }
        }
    }

    #[derive(Serialize, Deserialize)]
    struct DatedLine {
        #[serde(default)]
        audit: Audit,
        #[serde(default = "launch_seconds")]
        since: u64,
    }

    let dated = release!(() {
        #[serde(default = "unix_seconds")]
        opened: u64,
        #[serde(default = "launch_seconds")]
        since: u64,
        all: Map<String, DatedLine>
    });
    with_state(release!(() { all: Map<String, Line> }), json!({"all": {"first": {}, "second": {}}}), async |world| {
        assert_eq!(refused(&world, dated), ["Wallet.all[].audit", "Wallet.opened"]);
    });
}

#[test]
fn new_member_of_a_tagged_enum_with_a_random_default_is_refused() {
    with_state(tagged(), json!({"last": card()}), async |world| {
        let numbered = paying!(#[serde(tag = "type")] Card {
            cents: u64,
            note: Option<String>,
            #[serde(default = "next_number")]
            id: u64,
        });
        assert_eq!(refused(&world, numbered), ["Wallet.last.id"]);
    });
}

#[test]
fn new_member_with_a_nonce_in_its_encoding_starts() {
    #[derive(Default, Deserialize)]
    struct Sealed {
        text: String,
    }

    impl Serialize for Sealed {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            json!({"text": self.text, "nonce": next_number()}).serialize(serializer)
        }
    }

    #[derive(Serialize, Deserialize)]
    struct Line {}

    #[derive(Serialize, Deserialize)]
    struct SealedLine {
        #[serde(default)]
        secret: Sealed,
    }

    with_state(release!(() { all: Map<String, Line> }), json!({"all": {"first": {}}}), async |world| {
        assert!(refused(&world, release!(() { secret: Sealed, all: Map<String, SealedLine> })).is_empty());
    });
}
