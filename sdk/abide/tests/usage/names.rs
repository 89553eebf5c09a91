//! Names, attributes and types that handlers may use.

use abide::prelude::*;
use abide::testing::World;

use crate::{SECOND, assert_fails};

#[derive(Serialize, Deserialize)]
struct Turn(u8);

#[derive(Serialize, Deserialize)]
struct Read(u8);

#[derive(Serialize, Deserialize)]
struct Flow(u8);

#[derive(Serialize, Deserialize)]
struct C(u8);

#[object]
struct Game {
    score: u8,
    deadline: Option<Millis>,
}

impl Default for Game {
    fn default() -> Self {
        Self { score: 100, deadline: None }
    }
}

#[handlers]
impl Game {
    #[cfg(not(test))]
    fn disabled(&mut self, _cx: &mut abide::Turn, value: Missing) -> Missing {
        value
    }

    fn play(&mut self, _cx: &mut abide::Turn, key: Turn) -> u8 {
        self.apply(&key);
        self.score
    }

    fn apply(&mut self, turn: &Turn) {
        self.score += turn.0;
    }

    fn weigh(&self, read: &Read) -> u8 {
        self.score + read.0
    }

    fn peek(&self, _cx: &abide::Read, caller: Read) -> u8 {
        self.weigh(&caller)
    }

    #[cfg(not(test))]
    fn mode(&self, _cx: &abide::Read) {}

    #[cfg(test)]
    fn mode(&self, cx: &abide::Read, _type: C) -> String {
        cx.key_str().to_owned()
    }

    async fn r#move(&mut self, cx: &mut abide::Flow, r#in: Flow) -> String {
        format!("{} {}", cx.key_str(), r#in.0)
    }

    fn extend(&mut self, cx: &mut abide::Turn) -> Millis {
        *self.deadline.insert(cx.now() + SECOND)
    }

    fn language(&self, cx: &abide::Read) -> Option<String> {
        cx.headers().iter().find_map(|abide::Header { key, value }| (key == "language").then(|| value.clone()))
    }
}

mod other {
    use abide::prelude::*;

    /// Gets the derived `Default`, although the file implements it for another `Game`.
    #[object]
    pub(super) struct Game;

    #[handlers]
    impl Game {}

    #[service(own_default)]
    pub(super) struct Pipe(pub(super) u8);
}

use other::Pipe;

impl Default for Pipe {
    fn default() -> Self {
        Self(1)
    }
}

/// Programs may convert their own errors next to the blanket conversions.
struct Declined;

impl From<Declined> for Terminal {
    fn from(_: Declined) -> Self {
        Self::new(402, "declined")
    }
}

impl From<Declined> for StepError {
    fn from(declined: Declined) -> Self {
        Terminal::from(declined).into()
    }
}

#[handlers]
impl Pipe {
    fn turn(&self, _cx: &mut abide::Turn) -> u8 {
        self.0
    }

    async fn flow(&self, _cx: &mut abide::Flow) -> u8 {
        2
    }

    fn into(&self, _cx: &mut abide::Turn, request: u8) -> u8 {
        request
    }

    async fn fail(&self, cx: &mut abide::Flow, kind: u8) -> Result<(), Terminal> {
        let step = cx.run("s", || async {
            match kind {
                0 => Err(anyhow::anyhow!("down").context("bank"))?,
                1 => Err(anyhow::Error::new(Terminal::from(Declined)).context("bank"))?,
                2 => Err("text".to_owned())?,
                _ => Err(Declined)?,
            }
        });
        step.retry(RetryPolicy::attempts(2)).await
    }
}

#[abide::test(bind(Game, Pipe))]
async fn handlers_with_ordinary_names_compile_and_run(world: World) {
    let client = world.client();
    let (game, pipe) = (client.object::<Game>("a"), client.service::<Pipe>());
    assert_eq!(game.play(Turn(1)).await.unwrap(), 101);
    assert_eq!(game.peek(Read(2)).await.unwrap(), 103);
    assert_eq!(game.mode(C(0)).await.unwrap(), "a");
    assert_eq!(game.r#move(Flow(3)).await.unwrap(), "a 3");
    assert_eq!(game.language().header("Language", "de").await.unwrap().unwrap(), "de");
    for name in ["move", "r#move"] {
        assert_eq!(client.call_raw("Game", Some("a"), name, &4).await.unwrap(), "a 4");
    }
    for name in ["disabled", "apply", "weigh"] {
        assert_eq!(client.call_raw("Game", Some("a"), name, &4).await.unwrap_err().code(), 404);
    }
    assert_eq!([pipe.turn().await, pipe.flow().await, pipe.into(3).await], [Ok(1), Ok(2), Ok(3)]);
}

#[abide::test(bind(Game))]
async fn millis_is_stored_returned_and_added(world: World) {
    let deadline = world.client().object::<Game>("a").extend().await.unwrap();
    assert_eq!(world.state::<Game>("a").deadline, Some(deadline));
    assert_eq!((deadline - world.now(), deadline - SECOND), (SECOND, world.now()));
    assert_eq!((world.now() - deadline, deadline + Duration::MAX), (Duration::ZERO, Millis(u64::MAX)));
}

#[abide::test(bind(Pipe))]
async fn question_mark_in_a_step_accepts_anyhow_and_text(world: World) {
    let expected = [(500, "step `s`: bank: down"), (402, "declined"), (500, "step `s`: text"), (402, "declined")];
    for (kind, (code, message)) in (0..).zip(expected) {
        assert_eq!(world.client().service::<Pipe>().fail(kind).await.or_terminal(), Err(Terminal::new(code, message)));
    }
}

#[tokio::test]
async fn node_with_two_types_of_one_name_does_not_start() {
    let folder = tempfile::tempdir().unwrap();
    let builder =
        abide::Server::builder().config(crate::webhooks::config(&folder)).bind::<Game>().bind::<other::Game>();
    assert_fails(builder.start().await.map(drop), "other::Game` are both bound as `Game`");
}

#[test]
#[should_panic(expected = "both bound as `Game`")]
fn world_with_two_types_of_one_name_does_not_start() {
    World::builder().bind::<Game>().bind::<other::Game>().run(async |_| {});
}

#[abide::test(world = World::builder().bind::<Pipe>().bind_with(|| Pipe(9)))]
async fn type_bound_twice_uses_the_later_binding(world: World) {
    assert_eq!(world.client().service::<Pipe>().turn().await.unwrap(), 9);
}

macro_rules! register {
    ($name:ident, $value:ty) => {
        #[object]
        struct $name {
            value: $value,
        }

        #[handlers]
        impl $name {
            async fn set(&mut self, cx: &mut abide::Flow, value: $value) -> Result<(), Terminal> {
                self.value = value;
                cx.save().await
            }
        }
    };
}

register!(Flag, bool);

#[abide::test(bind(Flag))]
async fn object_written_by_macro_rules_compiles_and_runs(world: World) {
    world.client().object::<Flag>("a").set(true).await.unwrap();
    assert!(world.state::<Flag>("a").value);
}
