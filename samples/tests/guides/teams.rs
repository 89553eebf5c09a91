//! The recipe for teams with roles.

use abide::testing::World;

// ANCHOR: team
use std::collections::BTreeMap;

use abide::prelude::*;

#[derive(Clone, Copy, PartialEq, PartialOrd, Serialize, Deserialize)]
enum Role {
    Viewer,
    Editor,
    Owner,
}

#[object(authorize = Self::allows)]
struct Team {
    members: BTreeMap<String, Role>,
}

impl Team {
    fn allows(&self, request: &AccessRequest) -> bool {
        let Some(caller) = request.caller() else { return false };
        let needed = match request.handler() {
            // Otherwise the teams `a` and `a.b` could both reach the event `a.b.c`.
            "create" => return self.members.is_empty() && !request.key().contains('.'),
            "price" => Role::Viewer,
            "set_price" => Role::Editor,
            _ => Role::Owner,
        };
        self.members.get(caller).is_some_and(|role| *role >= needed)
    }
}
// ANCHOR_END: team

// ANCHOR: handlers
#[handlers]
impl Team {
    fn create(&mut self, cx: &mut Turn) -> Result<(), Terminal> {
        let founder = cx.caller().ok_or_else(|| Terminal::new(401, "sign in first"))?;
        self.members.insert(founder.to_owned(), Role::Owner);
        Ok(())
    }

    /// Gives a user a role, or removes the user from the team.
    fn set_role(&mut self, _cx: &mut Turn, (user, role): (String, Option<Role>)) -> Result<(), Terminal> {
        match role {
            Some(role) => self.members.insert(user, role),
            None => self.members.remove(&user),
        };
        if !self.members.values().any(|role| *role == Role::Owner) {
            return Err(Terminal::new(409, "a team needs an owner"));
        }
        Ok(())
    }

    async fn set_price(&self, cx: &mut Flow, (event, cents): (String, u64)) -> Result<(), Terminal> {
        Ok(cx.object::<Event>(format!("{}.{event}", cx.key())).set_price(cents).await?)
    }

    async fn price(&self, cx: &mut Flow, event: String) -> Result<u64, Terminal> {
        Ok(cx.object::<Event>(format!("{}.{event}", cx.key())).price().await?)
    }
}

#[object(authorize = refuse_outside_callers)]
struct Event {
    cents: u64,
}

#[handlers]
impl Event {
    fn set_price(&mut self, _cx: &mut Turn, cents: u64) {
        self.cents = cents;
    }

    fn price(&self, _cx: &Read) -> u64 {
        self.cents
    }
}

fn refuse_outside_callers(_: &Event, _: &AccessRequest) -> bool {
    false
}
// ANCHOR_END: handlers

// ANCHOR: test
#[abide::test(bind(Team, Event))]
async fn viewer_only_reads_until_removed(world: World) -> Result<(), Terminal> {
    let ada = world.client_as("ada", &[]).object::<Team>("opera");
    let bob = world.client_as("bob", &[]).object::<Team>("opera");
    ada.create().await?;
    ada.set_price(("tosca".into(), 4_500)).await?;

    ada.set_role(("bob".into(), Some(Role::Viewer))).await?;
    assert_eq!(bob.price("tosca".into()).await?, 4_500);
    assert_eq!(bob.set_price(("tosca".into(), 1)).await.unwrap_err().code(), 403);

    ada.set_role(("bob".into(), None)).await?;
    assert_eq!(bob.price("tosca".into()).await.unwrap_err().code(), 403);
    Ok(())
}
// ANCHOR_END: test

#[abide::test(bind(Team, Event))]
async fn team_with_an_editor_keeps_its_owner_and_events(world: World) -> Result<(), Terminal> {
    let ada = world.client_as("ada", &[]).object::<Team>("opera");
    ada.create().await?;
    ada.set_role(("bob".into(), Some(Role::Editor))).await?;
    assert_eq!(ada.set_role(("ada".into(), None)).await.unwrap_err().code(), 409);

    let bob = world.client_as("bob", &[]);
    let team = bob.object::<Team>("opera");
    team.set_price(("tosca".into(), 1)).await?;
    assert_eq!(team.set_role(("bob".into(), Some(Role::Owner))).await.unwrap_err().code(), 403);
    assert_eq!(team.create().await.unwrap_err().code(), 403);
    assert_eq!(bob.object::<Team>("opera.x").create().await.unwrap_err().code(), 403);
    assert_eq!(bob.object::<Event>("opera.tosca").set_price(2).await.unwrap_err().code(), 403);
    assert_eq!(ada.price("tosca".into()).await?, 1);
    Ok(())
}
