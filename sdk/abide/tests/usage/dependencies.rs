//! Values that `provide` passes to fields of type `abide::Provided<T>`.

use std::sync::Arc;

use abide::prelude::*;
use abide::service::Fields;
use abide::testing::{World, WorldBuilder};
use abide::{Entity as _, Registry, Server, ServerBuilder};

const HOUR: Duration = Duration::from_secs(3_600);

trait Clerk: Send + Sync {
    fn name(&self) -> String;
}

struct Named(&'static str);

impl Clerk for Named {
    fn name(&self) -> String {
        self.0.to_owned()
    }
}

struct Fee(u32);

#[object(version = 2, authorize = is_clerk)]
#[derive(Clone, Debug, PartialEq)]
struct Desk {
    #[index]
    visits: u32,
    clerk: abide::Provided<Arc<dyn Clerk>>,
}

fn is_clerk(desk: &Desk, request: &AccessRequest<'_>) -> bool {
    request.caller() == Some(desk.clerk.name().as_str())
}

#[handlers]
impl Desk {
    fn visit(&mut self, _cx: &mut Turn) -> String {
        self.visits += 1;
        self.clerk.name()
    }

    fn reset(&mut self, _cx: &mut Turn) -> String {
        *self = Self::default();
        self.clerk.name()
    }

    fn look(&self, _cx: &Read) -> String {
        self.clerk.name()
    }

    async fn ask(&mut self, cx: &mut Flow) -> Result<String, Terminal> {
        cx.sleep(HOUR).await?;
        *self = Self::default();
        cx.run("ask", || async { Ok(self.clerk.name()) }).await
    }
}

#[handlers(version = 1)]
impl Desk {
    #[handler(name = "ask")]
    async fn ask_v1(&mut self, cx: &mut Flow) -> Result<String, Terminal> {
        cx.sleep(HOUR).await?;
        Ok(format!("kept {}", self.clerk.name()))
    }
}

#[service]
struct Till(abide::Provided<Fee>, u32);

#[handlers]
impl Till {
    fn fee(&self, _cx: &mut Turn) -> u32 {
        self.0.0 + self.1
    }
}

#[workflow]
struct Claim {
    cents: u32,
    fee: abide::Provided<Fee>,
    clerk: abide::Provided<Arc<dyn Clerk>>,
}

impl Default for Claim {
    fn default() -> Self {
        Self { cents: 100, fee: abide::Provided::current(), clerk: abide::Provided::current() }
    }
}

#[handlers]
impl Claim {
    async fn run(&mut self, cx: &mut Flow) -> Result<(u32, String), Terminal> {
        let clerk = self.clerk.clone();
        let name = cx.run_blocking("sign", move || Ok(clerk.name())).await?;
        Ok((self.cents - self.fee.0, name))
    }
}

mod released {
    use super::*;

    #[object(version = 1)]
    pub(super) struct Desk {
        #[index]
        visits: u32,
    }

    #[handlers]
    impl Desk {
        fn visit(&mut self, _cx: &mut Turn) {
            self.visits += 1;
        }

        async fn ask(&mut self, cx: &mut Flow) -> Result<String, Terminal> {
            cx.sleep(HOUR).await?;
            Ok("released".to_owned())
        }
    }
}

/// Provides one value before the bindings, and one after them.
fn server() -> ServerBuilder {
    let bound = Server::builder().provide(Fee(7)).bind::<Desk>().keep::<DeskV1>().bind::<Till>().bind::<Claim>();
    bound.provide::<Arc<dyn Clerk>>(Arc::new(Named("ann")))
}

fn with_clerk(name: &'static str) -> WorldBuilder {
    server().into_world().provide::<Arc<dyn Clerk>>(Arc::new(Named(name)))
}

#[abide::test(world = server().into_world(), crash_at_every_commit)]
async fn value_reaches_each_kind_of_handler(world: World) {
    let client = world.client();
    let desk = client.object::<Desk>("a");
    assert_eq!(desk.visit().await.unwrap(), "ann");
    assert_eq!(desk.look().await.unwrap(), "ann");
    assert_eq!(client.service::<Till>().fee().await.unwrap(), 7);
    assert_eq!(client.workflow::<Claim>("a").run().await.unwrap(), (93, "ann".to_owned()));
}

#[abide::test(world = server().into_world())]
async fn object_that_resets_itself_keeps_its_value(world: World) {
    let desk = world.client().object::<Desk>("a");
    assert_eq!(desk.reset().await.unwrap(), "ann");
    assert_eq!(desk.visit().await.unwrap(), "ann");
    assert_eq!(desk.ask().await.unwrap(), "ann");
    assert_eq!(world.state::<Desk>("a"), Desk::default());
}

#[abide::test(world = with_clerk("bob"))]
async fn authorize_reads_the_swapped_value(world: World) {
    assert_eq!(world.client_as("bob", &[]).object::<Desk>("a").visit().await.unwrap(), "bob");
    assert_eq!(world.client_as("ann", &[]).object::<Desk>("a").visit().await.unwrap_err().code(), 403);
}

#[test]
fn worlds_of_one_process_share_no_values() {
    let worlds = ["bob", "eve"].map(|name| (name, with_clerk(name)));
    for (name, world) in worlds {
        assert_eq!(world.run(async |world| world.client().object::<Desk>("a").look().await.unwrap()), name);
    }
    assert!(Registry::builder().bind::<Desk>().build().conflict().is_some());
    assert!(std::panic::catch_unwind(|| Desk::default().clerk.name()).is_err());
}

#[abide::test(bind(released::Desk))]
async fn added_field_changes_no_stored_data_and_reaches_the_kept_version(world: World) {
    let desk = world.client().object::<released::Desk>("a");
    desk.visit().await.unwrap();
    let asked = desk.ask().send().await.unwrap().id;
    world.settle().await;
    let report = world.check(server().into_world()).await;
    assert!(report.is_safe(), "{report}");

    world.deploy(server().into_world()).await;
    world.advance(2 * HOUR).await;
    assert_eq!(world.client().invocation(asked).attach::<String>().await.unwrap(), "kept ann");
    assert_eq!(world.state::<Desk>("a").save().unwrap(), Fields::from([("visits".to_owned(), "1".into())]));
}

#[abide::test(world = server().into_world().bind_prepared::<Claim>(|claim| claim.cents = 3 * claim.fee.0))]
async fn function_of_bind_prepared_sees_the_value(world: World) {
    assert_eq!(world.client().workflow::<Claim>("a").run().await.unwrap().0, 14);
}

#[test]
fn missing_values_are_all_named() {
    let registry = Registry::builder().bind::<Claim>().build();
    let conflict = registry.conflict().unwrap();
    assert!(conflict.contains("`Claim.fee` needs a value of type `usage::dependencies::Fee`"), "{conflict}");
    assert!(conflict.contains("Arc<dyn usage::dependencies::Clerk>"), "{conflict}");

    let refused = registry.get("Claim").unwrap().instantiate(&Fields::new()).err().unwrap();
    assert!(refused.to_string().contains("dependencies::Fee"), "{refused}");
}

#[test]
#[should_panic(expected = "needs a value of type `usage::dependencies::Fee`")]
fn world_without_a_value_does_not_start() {
    World::builder().bind::<Till>().run(async |_| {});
}

#[test]
#[should_panic(expected = "Arc<usage::dependencies::Named>`, which no bound type uses")]
fn double_of_another_type_does_not_leave_the_real_value_in_place() {
    server().into_world().provide(Arc::new(Named("fake"))).run(async |_| {});
}

#[test]
fn second_value_of_one_type_is_refused() {
    let registry = Registry::builder().bind::<Till>().provide(Fee(1)).provide(Fee(2)).build();
    assert!(registry.conflict().unwrap().contains("two values of type `usage::dependencies::Fee`"));
}

#[test]
fn value_that_no_field_receives_is_refused() {
    let registry = Registry::builder().bind::<Till>().provide(Fee(1)).provide(Arc::new(Fee(2))).build();
    assert!(registry.conflict().unwrap().contains("Arc<usage::dependencies::Fee>`, which no bound type uses"));
}

#[test]
#[should_panic(expected = "two values of type")]
fn world_of_a_program_with_a_second_value_does_not_start() {
    server().provide(Fee(8)).into_world().run(async |_| {});
}

#[abide::test(world = World::builder().provide(Fee(1)).provide(Fee(2)).provide("unused"), bind(Till))]
async fn world_without_a_server_takes_the_last_value_and_ignores_unused_ones(world: World) {
    assert_eq!(world.client().service::<Till>().fee().await.unwrap(), 2);
}

#[test]
fn own_type_named_provided_is_still_stored() {
    #[derive(Default, Serialize, Deserialize)]
    struct Provided<T>(T);

    #[object]
    struct Form {
        age: Provided<u8>,
    }

    assert_eq!(Form { age: Provided(7) }.save().unwrap()["age"], "7");
}
