//! The recipe for one event with many subscribers.

use std::ops::Bound;

use abide::Map;
use abide::prelude::*;
use abide::testing::World;

// ANCHOR: channel
const PAGE_MAX: usize = 100;

#[object]
struct Channel {
    subscribers: Map<String, ()>,
}

#[derive(Serialize, Deserialize)]
struct Delivery {
    post: String,
    /// The last subscriber that has been served.
    after: Option<String>,
}

#[handlers]
impl Channel {
    fn subscribe(&mut self, _cx: &mut Turn, user: String) {
        self.subscribers.insert(user, ());
    }

    fn unsubscribe(&mut self, _cx: &mut Turn, user: String) {
        self.subscribers.remove(&user);
    }

    fn publish(&mut self, cx: &mut Turn, post: String) {
        self.deliver(cx, Delivery { post, after: None });
    }

    #[handler(private)]
    fn deliver(&mut self, cx: &mut Turn, delivery: Delivery) {
        let start = delivery.after.map_or(Bound::Unbounded, Bound::Excluded);
        let page = self.subscribers.range((start, Bound::Unbounded)).take(PAGE_MAX);
        let mut users: Vec<String> = page.map(|(user, ())| user).collect();
        for user in &users {
            cx.object::<Inbox>(user).receive(delivery.post.clone()).send();
        }
        if users.len() == PAGE_MAX {
            cx.object::<Channel>(cx.key()).deliver(Delivery { post: delivery.post, after: users.pop() }).send();
        }
    }
}
// ANCHOR_END: channel

#[object]
struct Inbox {
    posts: Vec<String>,
}

#[handlers]
impl Inbox {
    #[handler(private)]
    fn receive(&mut self, _cx: &mut Turn, post: String) {
        self.posts.push(post);
    }
}

// ANCHOR: test
#[abide::test(bind(Channel, Inbox))]
async fn post_with_a_crash_reaches_each_subscriber_once(world: World) {
    let channel = world.client().object::<Channel>("news");
    for user in 0..250 {
        channel.subscribe(user.to_string()).await.unwrap();
    }
    channel.unsubscribe("0".into()).await.unwrap();
    channel.publish("hello".into()).await.unwrap();
    world.crash().await;
    world.advance(Duration::from_secs(60)).await;

    assert!(world.state::<Inbox>("0").posts.is_empty());
    for user in 1..250 {
        assert_eq!(world.state::<Inbox>(&user.to_string()).posts, ["hello"]);
    }
}
// ANCHOR_END: test
