//! The recipe for debouncing.

use abide::prelude::*;
use abide::testing::World;

// ANCHOR: document
const QUIET_TIME: Duration = Duration::from_secs(10);
const DELAY_MAX: Duration = Duration::from_secs(60);

#[object]
struct Document {
    text: String,
    /// The time of the oldest edit that the search has not received.
    edited_at: Option<Millis>,
}

#[handlers]
impl Document {
    fn edit(&mut self, cx: &mut Turn, text: String) {
        self.text = text;
        let deadline = *self.edited_at.get_or_insert(cx.now()) + DELAY_MAX;
        let due = deadline.min(cx.now() + QUIET_TIME);
        cx.object::<Document>(cx.key()).publish().set_timer_at("publish", due);
    }

    #[handler(private)]
    fn publish(&mut self, cx: &mut Turn) {
        self.edited_at = None;
        cx.object::<Search>(cx.key()).update(self.text.clone()).send();
    }
}
// ANCHOR_END: document

#[object]
struct Search {
    updates: Vec<String>,
}

#[handlers]
impl Search {
    #[handler(private)]
    fn update(&mut self, _cx: &mut Turn, text: String) {
        self.updates.push(text);
    }
}

// ANCHOR: test
#[abide::test(bind(Document, Search), crash_at_every_commit)]
async fn burst_of_edits_updates_the_search_once(world: World) {
    for text in ["H", "He", "Hey"] {
        world.client().object::<Document>("memo").edit(text.into()).await.unwrap();
        world.advance(Duration::from_secs(1)).await;
    }
    world.advance(DELAY_MAX).await;
    assert_eq!(world.state::<Search>("memo").updates, ["Hey"]);
}
// ANCHOR_END: test

#[abide::test(bind(Document, Search))]
async fn endless_edits_update_the_search_once_a_minute(world: World) {
    for number in 0..19 {
        world.client().object::<Document>("memo").edit(number.to_string()).await.unwrap();
        world.advance(Duration::from_secs(7)).await;
    }
    assert_eq!(world.state::<Search>("memo").updates, ["8", "17"]);
}
