//! The recipe for tags.

use abide::testing::World;

// ANCHOR: tag
use std::collections::BTreeSet;
use std::ops::Bound;

use abide::Map;
use abide::prelude::*;

#[object]
struct Tag {
    events: Map<String, ()>,
}

#[handlers]
impl Tag {
    #[handler(private)]
    fn add(&mut self, _cx: &mut Turn, event: String) {
        self.events.insert(event, ());
    }

    #[handler(private)]
    fn remove(&mut self, _cx: &mut Turn, event: String) {
        self.events.remove(&event);
    }

    /// Returns up to 100 keys. Pass the last one to get the next page.
    fn events(&self, _cx: &Read, after: Option<String>) -> Vec<String> {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.events.range((start, Bound::Unbounded)).take(100).map(|(event, ())| event).collect()
    }
}
// ANCHOR_END: tag

// ANCHOR: event
#[object]
struct Event {
    tags: BTreeSet<String>,
}

#[handlers]
impl Event {
    fn set_tags(&mut self, cx: &mut Turn, tags: Vec<String>) {
        let tags = tags.iter().map(|tag| tag.trim().to_lowercase());
        let tags: BTreeSet<String> = tags.filter(|tag| !tag.is_empty()).collect();
        let event = cx.key().to_owned();
        for added in tags.difference(&self.tags) {
            cx.object::<Tag>(added).add(event.clone()).send();
        }
        for removed in self.tags.difference(&tags) {
            cx.object::<Tag>(removed).remove(event.clone()).send();
        }
        self.tags = tags;
    }
}
// ANCHOR_END: event

// ANCHOR: test
#[abide::test(bind(Event, Tag))]
async fn retagged_event_moves_between_lists(world: World) -> Result<(), Terminal> {
    let client = world.client();
    client.object::<Event>("aida").set_tags(vec!["opera".into()]).await?;
    client.object::<Event>("tosca").set_tags(vec!["outdoor".into()]).await?;
    client.object::<Event>("tosca").set_tags(vec!["Opera".into()]).await?;
    world.advance(Duration::from_secs(1)).await;

    let opera = client.object::<Tag>("opera");
    assert_eq!(opera.events(None).await?, ["aida", "tosca"]);
    assert_eq!(opera.events(Some("aida".into())).await?, ["tosca"]);
    assert!(client.object::<Tag>("outdoor").events(None).await?.is_empty());
    Ok(())
}
// ANCHOR_END: test
