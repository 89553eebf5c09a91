//! The guide to presence.

use abide::testing::World;

// ANCHOR: board
use std::collections::BTreeMap;

use abide::prelude::*;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Cursor {
    x: u32,
    y: u32,
}

#[object]
struct Board {
    /// The display name of each invited user.
    names: BTreeMap<String, String>,
    is_open: bool,
}

#[handlers]
impl Board {
    #[handler(private)]
    fn invite(&mut self, _cx: &mut Turn, (user, name): (String, String)) {
        self.names.insert(user, name);
    }

    /// Admits a member. The others see this result beside its cursor.
    #[handler(presence = Cursor, occupied = set_open)]
    fn viewers(&self, cx: &Read) -> Result<String, Terminal> {
        let name = cx.caller().and_then(|user| self.names.get(user));
        name.cloned().ok_or_else(|| Terminal::new(403, "not invited"))
    }

    /// Runs when the first member has come, and when the last has gone.
    #[handler(private)]
    fn set_open(&mut self, _cx: &mut Turn, is_open: bool) {
        self.is_open = is_open;
    }
}
// ANCHOR_END: board

#[abide::test(bind(Board))]
async fn viewers_see_each_other_and_close_the_board(world: World) -> Result<(), Terminal> {
    let board = world.client().object::<Board>("7");
    board.invite(("ada".into(), "Ada".into())).await?;
    board.invite(("bob".into(), "Bob".into())).await?;
    let ada = world.client_as("ada", &[]);
    let bob = world.client_as("bob", &[]);

    // ANCHOR: join
    let mut adas_room = ada.object::<Board>("7").viewers().join(Cursor { x: 0, y: 0 }).await?;
    let bobs_room = bob.object::<Board>("7").viewers().join(Cursor { x: 0, y: 0 }).await?;
    bobs_room.set(&Cursor { x: 40, y: 25 })?;
    world.advance(Duration::from_secs(1)).await;

    let members = adas_room.next().await.expect("Ada is still a member")?;
    let other = members.iter().find(|member| member.id != adas_room.id()).expect("Bob is listed");
    assert_eq!(other.info, "Bob");
    assert_eq!(other.value, Some(Cursor { x: 40, y: 25 }));
    // ANCHOR_END: join

    world.advance(Duration::from_secs(10)).await;
    // ANCHOR: leave
    assert!(world.state::<Board>("7").is_open);

    drop(adas_room);
    drop(bobs_room);
    world.advance(Duration::from_secs(10)).await;
    assert!(!world.state::<Board>("7").is_open);
    // ANCHOR_END: leave
    Ok(())
}
