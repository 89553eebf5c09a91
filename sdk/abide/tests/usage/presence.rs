//! Members of a handler with `presence`: their lists, their admission and their limits.

mod http;
mod occupied;

use std::collections::BTreeSet;

use abide::client::{Member, PresenceRoom};
use abide::prelude::*;
use abide::testing::World;
use tokio::time::timeout;

use crate::{SECOND, assert_fails};

/// The time for which a member stays after its connection has ended.
const GRACE: Duration = Duration::from_secs(5);
/// The time after which a wait counts as stuck.
const PATIENCE: Duration = Duration::from_secs(120);
const NOT_INVITED: &str = "not invited";

#[derive(Debug, Serialize, Deserialize)]
struct Cursor {
    line: u32,
}

type Viewers = PresenceRoom<String, Cursor, Terminal>;

#[object]
struct Board {
    guests: BTreeSet<String>,
    /// The arguments of all `occupied` turns.
    visits: Vec<bool>,
}

#[handlers]
impl Board {
    fn is_guest(&self, request: &AccessRequest) -> bool {
        request.caller().is_some_and(|name| self.guests.contains(name))
    }

    fn invite(&mut self, _cx: &mut Turn, name: String) {
        self.guests.insert(name);
    }

    fn expel(&mut self, _cx: &mut Turn, name: String) {
        self.guests.remove(&name);
    }

    fn discard(&mut self, cx: &mut Turn) {
        cx.delete();
    }

    #[handler(presence = Cursor, occupied = record_visit)]
    fn viewers(&self, cx: &Read) -> Result<String, Terminal> {
        let name = cx.caller().unwrap_or("stranger");
        self.guests.get(name).cloned().ok_or_else(|| Terminal::new(403, NOT_INVITED))
    }

    /// Admits every caller, also to a board without state.
    #[handler(presence = (), occupied = record_visit)]
    fn lobby(&self, _cx: &Read) {}

    #[handler(presence = (), require = "agent", authorize = Self::is_guest)]
    fn agents(&self, _cx: &Read) {}

    /// Lets each member choose its info.
    #[handler(presence = String)]
    fn chat(&self, _cx: &Read, nickname: String) -> String {
        nickname
    }

    #[handler(private)]
    fn record_visit(&mut self, _cx: &mut Turn, is_occupied: bool) {
        self.visits.push(is_occupied);
    }

    fn visits(&self, _cx: &Read) -> Vec<bool> {
        self.visits.clone()
    }
}

/// The board as the client of a later build knows it.
#[object(name = "Board")]
struct LaterBoard {
    visits: Vec<bool>,
}

#[handlers]
impl LaterBoard {
    #[handler(presence = ())]
    fn visits(&self, _cx: &Read) -> Vec<bool> {
        self.visits.clone()
    }
}

/// Invites `name` to the board, and joins as that caller with a cursor in line 1.
async fn enter(client: &Client, name: &str) -> Viewers {
    client.object::<Board>("7").invite(name.to_owned()).await.unwrap();
    let guest = client.acting_as(name, &[]).unwrap();
    guest.object::<Board>("7").viewers().join(Cursor { line: 1 }).await.unwrap()
}

/// Reads lists until one has exactly these names and lines. Returns that list, sorted by name.
async fn await_viewers(room: &mut Viewers, expected: &[(&str, u32)]) -> Vec<Member<String, Cursor>> {
    loop {
        let list = timeout(PATIENCE, room.next()).await;
        let mut members = list.unwrap_or_else(|_| panic!("no list has {expected:?}")).unwrap().unwrap();
        members.sort_by(|one, other| one.info.cmp(&other.info));

        let seen = members.iter().map(|member| (member.info.as_str(), member.value.as_ref().unwrap().line));
        if seen.eq(expected.iter().copied()) {
            return members;
        }
    }
}

/// Skips the remaining lists of a room, and returns the error that ends it.
async fn await_end<Info, Value, E>(room: &mut PresenceRoom<Info, Value, E>) -> CallError<E>
where
    Info: serde::de::DeserializeOwned + 'static,
    Value: serde::de::DeserializeOwned + 'static,
    E: HandlerError,
{
    loop {
        let list = timeout(PATIENCE, room.next()).await.expect("the room stays open");
        if let Err(error) = list.expect("the room has ended without an error") {
            assert!(room.next().await.is_none());
            return error;
        }
    }
}

#[abide::test(bind(Board))]
async fn members_see_the_newest_value_without_a_commit(world: World) {
    let mut ada = enter(&world.client(), "ada").await;
    let mut bob = enter(&world.client(), "bob").await;
    let members = await_viewers(&mut ada, &[("ada", 1), ("bob", 1)]).await;
    assert_eq!([members[0].id.as_str(), members[1].id.as_str()], [ada.id(), bob.id()]);

    // The `occupied` turn commits meanwhile.
    world.advance(2 * GRACE).await;
    let commits = world.commits();

    for line in 2..=100 {
        bob.set(&Cursor { line }).unwrap();
    }
    ada.set(&Cursor { line: 7 }).unwrap();
    await_viewers(&mut ada, &[("ada", 7), ("bob", 100)]).await;
    await_viewers(&mut bob, &[("ada", 7), ("bob", 100)]).await;
    assert_eq!(world.commits(), commits);
}

#[abide::test(bind(Board))]
async fn room_has_the_members_of_one_handler_and_key_with_any_argument(world: World) {
    let board = world.client().object::<Board>("7");
    let _other_handler = board.lobby().join(()).await.unwrap();
    let _other_key = world.client().object::<Board>("8").chat("eve".into()).join("boo".into()).await.unwrap();
    let _ada = board.chat("ada".into()).join("hi".into()).await.unwrap();

    // An awaited request only reads.
    assert_eq!(board.chat("reader".into()).await.unwrap(), "reader");

    let mut bob = board.chat("bob".into()).join("hello".into()).await.unwrap();
    let members = bob.next().await.unwrap().unwrap();
    let names: BTreeSet<_> = members.iter().map(|member| member.info.as_str()).collect();
    assert_eq!(names, BTreeSet::from(["ada", "bob"]));
}

#[abide::test(bind(Board))]
async fn dropped_member_leaves_after_the_grace(world: World) {
    let mut ada = enter(&world.client(), "ada").await;
    let bob = enter(&world.client(), "bob").await;

    // Bob never reads his room, and stays all the same.
    world.advance(60 * SECOND).await;
    await_viewers(&mut ada, &[("ada", 1), ("bob", 1)]).await;

    drop(bob);
    let dropped_at = world.elapsed();
    await_viewers(&mut ada, &[("ada", 1)]).await;
    let stayed = world.elapsed() - dropped_at;
    assert!((GRACE..2 * GRACE).contains(&stayed), "{stayed:?}");
}

#[abide::test(bind(Board))]
async fn refused_member_cannot_join_and_is_removed_without_a_grace(world: World) {
    let mut ada = enter(&world.client(), "ada").await;
    let stranger = world.client_as("eve", &[]).object::<Board>("7");
    assert_fails(stranger.viewers().join(Cursor { line: 1 }).await, NOT_INVITED);

    let mut bob = enter(&world.client(), "bob").await;
    world.advance(2 * GRACE).await;
    await_viewers(&mut ada, &[("ada", 1), ("bob", 1)]).await;

    let expelled_at = world.elapsed();
    world.client().object::<Board>("7").expel("bob".into()).await.unwrap();
    await_viewers(&mut ada, &[("ada", 1)]).await;
    assert!(world.elapsed() - expelled_at < GRACE);
    assert_eq!(await_end(&mut bob).await.code(), 403);
}

#[abide::test(bind(Board))]
async fn require_and_authorize_decide_at_the_join_and_after_a_commit(world: World) {
    let board = world.client().object::<Board>("7");
    let agents = |name: &str, claims: &[&str]| {
        let caller = world.client().acting_as(name, claims).unwrap();
        caller.object::<Board>("7").agents()
    };
    board.invite("ada".into()).await.unwrap();

    assert_fails(agents("ada", &[]).join(()).await, "requires the claim `agent`");
    assert_fails(agents("eve", &["agent"]).join(()).await, "does not authorize");
    let mut ada = agents("ada", &["agent"]).join(()).await.unwrap();

    // The program's own client is trusted.
    let mut trusted = board.agents().join(()).await.unwrap();
    assert_eq!(trusted.next().await.unwrap().unwrap().len(), 2);

    board.expel("ada".into()).await.unwrap();
    assert_eq!(await_end(&mut ada).await.code(), 403);
    assert_eq!(trusted.next().await.unwrap().unwrap().len(), 1);
}

#[abide::test(bind(Board))]
async fn value_or_info_above_one_kib_is_refused(world: World) {
    let board = world.client().object::<Board>("7");
    // JSON adds two quotes.
    let largest = "x".repeat(1_022);
    let too_large = "x".repeat(1_023);

    assert_eq!(board.chat(too_large.clone()).join(String::new()).await.unwrap_err().code(), 413);
    assert_eq!(board.chat(String::new()).join(too_large.clone()).await.unwrap_err().code(), 413);

    let mut room = board.chat(largest.clone()).join(largest.clone()).await.unwrap();
    assert_eq!(room.set(&too_large).unwrap_err().code(), 413);
    world.advance(SECOND).await;

    let members = room.next().await.unwrap().unwrap();
    let seen: Vec<_> = members.into_iter().map(|member| (member.info, member.value)).collect();
    assert_eq!(seen, [(largest.clone(), Some(largest))]);
}

#[abide::test(bind(Board))]
async fn handler_without_presence_cannot_be_joined(world: World) {
    let refusal = world.client().object::<LaterBoard>("7").visits().join(()).await.unwrap_err();
    assert_eq!(refusal.code(), 400);
    assert!(refusal.to_string().contains("presence"), "{refusal}");
}
