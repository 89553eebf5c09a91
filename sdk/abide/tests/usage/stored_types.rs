//! The comparison of stored types at a start, over several releases. `change_table` has the single changes.

mod arguments;
mod nodes;
mod samples;

use std::collections::BTreeMap;

use abide::prelude::*;
use abide::service::Fields;
use abide::testing::World;
use abide::{Client, Map, Server, ServerBuilder};
use serde_json::{Value, json};

/// Returns a server with one type. Its handler `set` assigns the given JSON to all fields, and `get` returns them.
macro_rules! release {
    ($name:literal ($($option:tt)*) { $($(#[$attribute:meta])* $field:ident: $type:ty),* }) => {{
        #[object(name = $name, $($option)*)]
        struct Subject {
            $($(#[$attribute])* $field: $type),*
        }

        #[handlers]
        impl Subject {
            fn set(&mut self, _cx: &mut Turn, state: Value) {
                *self = serde_json::from_value(state).unwrap();
            }

            fn get(&self, _cx: &Read) -> Value {
                json!(self)
            }
        }

        Server::builder().bind::<Subject>()
    }};
    ($($rest:tt)*) => {
        release!("Wallet" $($rest)*)
    };
}
use release;

fn first() -> ServerBuilder {
    release!(() { owner: String, balance: i64 })
}

fn renamed() -> ServerBuilder {
    release!(() { owner: String, cents: i64 })
}

fn aliased() -> ServerBuilder {
    release!(() { owner: String, #[serde(alias = "balance")] cents: i64 })
}

fn migrated() -> ServerBuilder {
    release!((migrate = to_cents) { owner: String, cents: i64 })
}

fn to_cents(fields: &mut Fields) {
    if let Some(balance) = fields.remove("balance") {
        fields.insert("cents".to_owned(), balance);
    }
}

async fn set(client: &Client, key: &str, state: Value) {
    client.call_raw("Wallet", Some(key), "set", &state).call().await.unwrap();
}

async fn get(client: &Client, key: &str) -> Value {
    client.call_raw("Wallet", Some(key), "get", &()).call().await.unwrap()
}

/// Returns the paths for which `server` would not start.
fn refused(world: &World, server: ServerBuilder) -> Vec<String> {
    let refusal = world.refusal(server.into_world());
    refusal.iter().flat_map(|refusal| refusal.paths()).map(str::to_owned).collect()
}

/// Runs `test` after [`first`] has stored a balance of 100 under the key `a`.
fn with_balance(test: impl AsyncFnOnce(World)) {
    first().into_world().run(async |world| {
        set(&world.client(), "a", json!({"owner": "Ada", "balance": 100})).await;
        test(world).await;
    });
}

#[test]
#[should_panic(expected = "If you renamed it, add `#[serde(alias = \"balance\")]`")]
fn deploy_with_a_renamed_field_panics_with_the_remedy() {
    with_balance(async |world| world.deploy(renamed().into_world()).await);
}

#[test]
fn type_without_objects_may_change_freely() {
    first().into_world().run(async |world| {
        world.deploy(renamed().into_world()).await;
        world.deploy(release!("Purse" () { owner: u8, cents: String }).into_world()).await;
    });
}

#[test]
fn accepted_loss_is_remembered_and_covers_only_its_path() {
    with_balance(async |world| {
        let retyped = || release!(() { owner: u8, cents: i64 });
        assert_eq!(refused(&world, retyped()), ["Wallet.balance", "Wallet.owner"]);
        assert_eq!(refused(&world, retyped().accept_loss("Wallet.balance")), ["Wallet.owner"]);
        assert_eq!(refused(&world, renamed().accept_loss("Wallet.bal")), ["Wallet.balance"]);

        world.deploy(renamed().accept_loss("Wallet.balance").into_world()).await;
        world.deploy(release!(() { owner: String, cents: i64, limit: i64 }).into_world()).await;
        world.deploy(first().into_world()).await;
        assert_eq!(get(&world.client(), "a").await["balance"], 100);
    });
}

#[test]
fn alias_or_migrate_may_go_only_after_the_last_old_object() {
    for converting in [aliased, migrated] {
        with_balance(async |world| {
            set(&world.client(), "b", json!({"balance": 5})).await;
            world.deploy(converting().into_world()).await;
            for key in ["a", "b"] {
                assert_eq!(refused(&world, renamed()), ["Wallet.balance"]);
                set(&world.client(), key, json!({"cents": 7})).await;
            }
            world.deploy(renamed().into_world()).await;
        });
    }
}

#[test]
fn build_that_returns_after_a_rollback_is_compared_with_the_new_objects() {
    first().into_world().run(async |world| {
        world.deploy(renamed().into_world()).await;
        world.deploy(first().into_world()).await;
        set(&world.client(), "a", json!({"balance": 100})).await;
        assert_eq!(refused(&world, renamed()), ["Wallet.balance"]);
    });
}

#[test]
fn renamed_type_that_returns_after_a_rollback_is_compared_with_the_new_objects() {
    let purse = || release!("Purse" () { owner: String, balance: i64 });
    first().into_world().run(async |world| {
        world.deploy(purse().into_world()).await;
        world.deploy(first().into_world()).await;
        set(&world.client(), "a", json!({"balance": 100})).await;
        assert_eq!(refused(&world, purse()), ["Wallet"]);
    });
}

#[test]
fn migrate_excuses_only_the_fields_that_it_converts() {
    with_balance(async |world| {
        assert_eq!(refused(&world, release!((migrate = to_cents) { holder: String, cents: i64 })), ["Wallet.owner"]);
    });
}

#[test]
fn removed_field_and_a_later_new_one_are_no_rename() {
    let both = || release!(() { owner: String, balance: i64, cents: i64 });
    let neither = || release!(() { owner: String });
    let cleared = || release!((removed = ["balance"]) { owner: String, cents: i64 });
    for between in [both as fn() -> ServerBuilder, neither, cleared] {
        with_balance(async |world| {
            world.deploy(between().into_world()).await;
            world.deploy(renamed().into_world()).await;
            world.deploy(release!(() { owner: String, cents: i64, limit: i64 }).into_world()).await;
        });
    }
}

#[test]
fn removed_field_that_returns_is_compared_again() {
    with_balance(async |world| {
        world.deploy(release!(() { owner: String }).into_world()).await;
        assert_eq!(refused(&world, release!(() { owner: String, balance: String })), ["Wallet.balance"]);
        world.deploy(first().into_world()).await;
        assert_eq!(refused(&world, renamed()), ["Wallet.balance"]);
    });
}

#[test]
fn missing_type_is_refused_only_beside_a_new_one_that_resembles_it() {
    #[object]
    struct Parcel {
        weight: u32,
    }

    #[handlers]
    impl Parcel {
        fn get(&self, _cx: &Read) -> u32 {
            self.weight
        }
    }

    with_balance(async |world| {
        let purse = || release!("Purse" () { owner: String, cents: i64 });
        let text = world.refusal(purse().into_world()).unwrap().to_string();
        assert!(text.contains("`#[object(was = \"Wallet\")]` on `Purse`"), "{text}");
        assert!(refused(&world, purse().accept_loss("Wallet")).is_empty());
        assert!(refused(&world, Server::builder()).is_empty());
        world.deploy(World::builder().bind::<Parcel>()).await;
        assert_eq!(refused(&world, purse()), ["Wallet"]);
        world.deploy(World::builder().bind::<Parcel>().accept_loss("Wallet")).await;
        assert!(refused(&world, purse()).is_empty());
    });
}

#[test]
fn narrower_type_is_refused_only_once_a_stored_value_needs_more() {
    #[derive(Default, Serialize, Deserialize)]
    enum Plan {
        #[default]
        Free,
        Trial,
    }

    #[derive(Default, Serialize, Deserialize)]
    enum FreePlan {
        #[default]
        Free,
    }

    let narrow = || release!(() { plan: FreePlan, scores: BTreeMap<String, u8> });
    release!(() { plan: Plan, scores: BTreeMap<String, u64> }).into_world().run(async |world| {
        set(&world.client(), "a", json!({"plan": "Free", "scores": {"chess": 255}})).await;
        assert!(refused(&world, narrow()).is_empty());
        set(&world.client(), "b", json!({"plan": "Trial"})).await;
        assert_eq!(refused(&world, narrow()), ["Wallet.plan::Trial", "Wallet.scores[]"]);
    });
}

#[test]
fn struct_with_flatten_or_skip_serializing_is_compared_by_its_stored_names() {
    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Money {
        balance: i64,
    }

    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct Cents {
        cents: i64,
    }

    with_balance(async |world| {
        let skipped = release!(() { owner: String, #[serde(skip_serializing)] #[allow(dead_code)] balance: i64 });
        assert_eq!(refused(&world, skipped), ["Wallet.balance"]);
        world.deploy(release!(() { owner: String, #[serde(flatten)] money: Money }).into_world()).await;
        assert_eq!(refused(&world, release!(() { owner: String, #[serde(flatten)] money: Cents })), ["Wallet.balance"]);
    });
}

#[test]
fn search_reaches_an_entry_beyond_the_first_page() {
    #[derive(Serialize, Deserialize)]
    struct Guest {
        allergy: Option<String>,
    }

    #[derive(Serialize, Deserialize)]
    struct RenamedGuest {
        allergies: Option<String>,
    }

    #[object]
    struct Hotel {
        guests: Map<u32, Guest>,
    }

    #[handlers]
    impl Hotel {
        fn fill(&mut self, _cx: &mut Turn, last_allergy: Option<String>) {
            self.guests.extend((0..5_000).map(|number| (number, Guest { allergy: None })));
            self.guests.insert(5_000, Guest { allergy: last_allergy });
        }
    }

    let renamed = || release!("Hotel" () { guests: Map<u32, RenamedGuest> });
    World::builder().bind::<Hotel>().run(async |world| {
        let hotel = world.client().object::<Hotel>("a");
        hotel.fill(None).await.unwrap();
        assert!(refused(&world, renamed()).is_empty());
        hotel.fill(Some("nuts".to_owned())).await.unwrap();
        assert_eq!(refused(&world, renamed()), ["Hotel.guests[].allergy"]);
    });
}

#[test]
fn search_reaches_an_entry_of_a_plain_map_that_has_become_a_collection() {
    #[derive(Serialize, Deserialize)]
    struct Line {
        note: Option<String>,
    }

    #[derive(Serialize, Deserialize)]
    struct RenamedLine {
        remark: Option<String>,
    }

    release!(() { lines: BTreeMap<String, Line> }).into_world().run(async |world| {
        set(&world.client(), "a", json!({"lines": {"lamp": {"note": "gift"}}})).await;
        world.deploy(release!(() { lines: Map<String, Line> }).into_world()).await;
        assert_eq!(refused(&world, release!(() { lines: Map<String, RenamedLine> })), ["Wallet.lines[].note"]);
    });
}
