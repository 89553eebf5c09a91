//! The guide on state and migration.

use abide::prelude::*;
use abide::testing::World;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

mod first {
    use abide::prelude::*;

    // ANCHOR: store
    #[object]
    pub(super) struct Customer {
        name: String,
        euros: u64,
    }

    #[handlers]
    impl Customer {
        fn register(&mut self, _cx: &mut Turn, name: String) {
            self.name = name;
            self.euros = 5;
        }

        fn name(&self, _cx: &Read) -> String {
            self.name.clone()
        }
    }
    // ANCHOR_END: store
}

mod renamed {
    use abide::prelude::*;

    // ANCHOR: rename
    #[object]
    pub(super) struct Customer {
        #[serde(alias = "name")]
        full_name: String,
        euros: u64,
    }
    // ANCHOR_END: rename

    #[handlers]
    impl Customer {
        fn add_title(&mut self, _cx: &mut Turn) -> String {
            self.full_name.insert_str(0, "Dr ");
            self.full_name.clone()
        }
    }
}

mod migrated {
    use abide::prelude::*;

    // ANCHOR: migrate
    #[object(migrate = euros_to_cents)]
    pub(super) struct Customer {
        name: String,
        cents: u64,
    }

    fn euros_to_cents(fields: &mut abide::service::Fields) {
        if let Some(json) = fields.remove("euros") {
            let euros: u64 = serde_json::from_slice(&json).expect("euros are numbers");
            fields.insert("cents".to_owned(), (euros * 100).to_string().into());
        }
    }
    // ANCHOR_END: migrate

    #[handlers]
    impl Customer {
        fn add(&mut self, _cx: &mut Turn, cents: u64) -> u64 {
            self.cents += cents;
            self.cents
        }
    }
}

mod removed {
    use abide::prelude::*;

    // ANCHOR: remove
    #[object(removed = ["name"])]
    pub(super) struct Customer {
        euros: u64,
    }
    // ANCHOR_END: remove

    #[handlers]
    impl Customer {
        fn add(&mut self, _cx: &mut Turn, euros: u64) -> u64 {
            self.euros += euros;
            self.euros
        }
    }
}

// ANCHOR: default
#[object]
struct Plan {
    credits: u32,
}

impl Default for Plan {
    fn default() -> Self {
        Self { credits: 100 }
    }
}
// ANCHOR_END: default

#[handlers]
impl Plan {
    fn spend(&mut self, _cx: &mut Turn) -> u32 {
        self.credits -= 1;
        self.credits
    }
}

// ANCHOR: ttl
#[object(state_ttl = "30d")]
struct Session {
    visits: u32,
}
// ANCHOR_END: ttl

#[handlers]
impl Session {
    fn visit(&mut self, _cx: &mut Turn) {
        self.visits += 1;
    }

    fn visits(&self, _cx: &Read) -> u32 {
        self.visits
    }
}

async fn register_ada(world: &World) {
    world.client().object::<first::Customer>("ada").register("Ada".into()).await.unwrap();
}

/// Rolls back to the first release and returns the name that it reads.
async fn name_after_rollback(world: &World) -> String {
    world.deploy(World::builder().bind::<first::Customer>()).await;
    world.client().object::<first::Customer>("ada").name().await.unwrap()
}

#[abide::test(bind(Plan))]
async fn new_key_starts_with_own_default(world: World) {
    assert_eq!(world.client().object::<Plan>("ada").spend().await.unwrap(), 99);
}

#[abide::test(bind(first::Customer))]
async fn field_with_alias_keeps_its_value_in_both_releases(world: World) {
    register_ada(&world).await;
    world.deploy(World::builder().bind::<renamed::Customer>()).await;
    assert_eq!(world.client().object::<renamed::Customer>("ada").add_title().await.unwrap(), "Dr Ada");
    assert_eq!(name_after_rollback(&world).await, "Dr Ada");
}

#[abide::test(bind(first::Customer))]
async fn migration_over_several_loads_converts_once(world: World) {
    register_ada(&world).await;
    world.deploy(World::builder().bind::<migrated::Customer>()).await;
    let ada = world.client().object::<migrated::Customer>("ada");
    assert_eq!(ada.add(1).await.unwrap(), 501);
    world.crash().await;
    assert_eq!(ada.add(1).await.unwrap(), 502);
}

#[abide::test(bind(first::Customer))]
async fn removed_field_after_a_write_is_gone(world: World) {
    register_ada(&world).await;
    world.deploy(World::builder().bind::<removed::Customer>()).await;
    assert_eq!(world.client().object::<removed::Customer>("ada").add(1).await.unwrap(), 6);
    assert_eq!(serde_json::json!(world.state::<first::Customer>("ada"))["name"], "");
    world.deploy(World::builder().bind::<first::Customer>()).await;
    let refusal = world.client().object::<first::Customer>("ada").name().await.unwrap_err();
    assert!(refusal.to_string().contains("AB0572"), "{refusal}");
}

#[abide::test(bind(Session))]
async fn state_that_is_only_read_expires(world: World) {
    let session = world.client().object::<Session>("ada");
    session.visit().await.unwrap();
    world.advance(29 * DAY).await;
    session.visit().await.unwrap();
    world.advance(29 * DAY).await;
    assert_eq!(session.visits().await.unwrap(), 2);
    world.advance(2 * DAY).await;
    assert_eq!(session.visits().await.unwrap(), 0);
}
