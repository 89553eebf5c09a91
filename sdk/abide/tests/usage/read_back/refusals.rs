//! The effects of a refusal on flows, and refusals outside a test world.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use abide::prelude::*;
use abide::testing::World;
use abide::{Config, Log, Running, Server};

use crate::{SECOND, assert_fails};

/// A thread of this many replies is deeper than `serde_json` decodes.
const TOO_DEEP: usize = 70;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Comment {
    replies: Vec<Comment>,
}

impl Comment {
    fn with_depth(depth: usize) -> Self {
        (0..depth).fold(Self::default(), |reply, _| Self { replies: vec![reply] })
    }

    fn depth(&self) -> usize {
        self.replies.first().map_or(0, |reply| reply.depth() + 1)
    }
}

/// Its `Serialize` returns an error.
#[derive(Serialize, Deserialize)]
enum Unencodable {
    #[serde(skip_serializing)]
    Value,
}

#[object]
struct Forum {
    thread: Comment,
    archive: Log<Comment>,
    #[serde(skip)]
    effects: Arc<AtomicU32>,
}

/// Runs a step that counts its executions.
async fn fetch<T>(cx: &Flow, effects: Arc<AtomicU32>, result: fn() -> T) -> Result<T, Terminal>
where
    T: Serialize + serde::de::DeserializeOwned + 'static,
{
    let action = || async {
        effects.fetch_add(1, Ordering::Relaxed);
        Ok(result())
    };
    cx.run("fetch", action).await
}

/// Each sleep is long enough for the flow to suspend and replay.
#[handlers]
impl Forum {
    fn reply(&mut self, _cx: &mut Turn) {
        self.thread = Comment::with_depth(self.thread.depth() + 1);
    }

    fn depth(&self, _cx: &Read) -> usize {
        self.thread.depth()
    }

    fn archive(&mut self, _cx: &mut Turn, comment: Comment) {
        self.archive.push(comment);
    }

    async fn correct_field(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.thread = Comment::with_depth(TOO_DEEP);
        let refused = cx.save().await;
        self.thread = Comment::with_depth(1);
        cx.sleep(60 * SECOND).await?;
        refused
    }

    async fn correct_entry(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.archive.push(Comment::with_depth(TOO_DEEP));
        let refused = cx.save().await;
        self.archive.push(Comment::with_depth(1));
        cx.sleep(60 * SECOND).await?;
        refused
    }

    async fn archive_too_deep(&mut self, _cx: &mut Flow) {
        self.archive.push(Comment::with_depth(TOO_DEEP));
    }

    async fn fetch_too_deep(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        fetch(cx, self.effects.clone(), || Comment::with_depth(TOO_DEEP)).await.map(drop)
    }

    async fn count_refused_steps(&mut self, cx: &mut Flow) -> Result<usize, Terminal> {
        let unreadable = fetch(cx, self.effects.clone(), || Comment::with_depth(TOO_DEEP)).await;
        let unencodable = fetch(cx, self.effects.clone(), || Unencodable::Value).await;
        cx.sleep(60 * SECOND).await?;
        Ok(usize::from(unreadable.is_err()) + usize::from(unencodable.is_err()))
    }

    async fn store_after_step(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.thread = Comment::with_depth(fetch(cx, self.effects.clone(), || TOO_DEEP).await?);
        cx.sleep(60 * SECOND).await
    }
}

#[abide::test(bind(Forum), crash_at_every_commit)]
async fn flow_after_a_refused_save_corrects_the_field(world: World) {
    assert_fails(world.client().object::<Forum>("a").correct_field().await, "field `thread`");
    assert_eq!(world.state::<Forum>("a").thread.depth(), 1);
}

#[abide::test(bind(Forum), crash_at_every_commit)]
async fn flow_after_a_refused_save_adds_another_entry(world: World) {
    assert_fails(world.client().object::<Forum>("a").correct_entry().await, "field `archive`");
    let depths: Vec<_> = world.state::<Forum>("a").archive.iter().map(|comment| comment.depth()).collect();
    assert_eq!(depths, [1]);
}

fn count_effects(test: impl AsyncFnOnce(World)) -> u32 {
    let effects = Arc::new(AtomicU32::new(0));
    let shared = Arc::clone(&effects);
    World::builder().bind_prepared(move |forum: &mut Forum| forum.effects = Arc::clone(&shared)).run(test);
    effects.load(Ordering::Relaxed)
}

#[test]
fn steps_with_refused_results_run_once_and_the_flow_continues() {
    let effects = count_effects(async |world| {
        assert_eq!(world.client().object::<Forum>("a").count_refused_steps().await.unwrap(), 2);
    });
    assert_eq!(effects, 2);
}

#[test]
fn step_before_a_refused_state_runs_once() {
    let effects = count_effects(async |world| {
        assert_fails(world.client().object::<Forum>("a").store_after_step().await, "field `thread`");
        assert_eq!(world.state::<Forum>("a").thread.depth(), 0);
    });
    assert_eq!(effects, 1);
}

async fn start(folder: &Path) -> Running {
    let mut config = Config { data: folder.join("data"), partitions: 1, ..Config::default() };
    let any_port = "127.0.0.1:0".parse().unwrap();
    config.ingress.addr = any_port;
    config.admin.addr = any_port;
    config.peer.addr = any_port;
    Server::builder().bind::<Forum>().config(config).start().await.unwrap()
}

#[tokio::test]
async fn real_node_refuses_deep_values_and_loads_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let node = start(folder.path()).await;
    let forum = node.client().object::<Forum>("a");
    let mut acknowledged = 0;
    for _ in 0..TOO_DEEP {
        match forum.reply().await {
            Ok(()) => acknowledged += 1,
            refused => assert_fails(refused, "field `thread`"),
        }
    }
    assert!((60..TOO_DEEP).contains(&acknowledged), "{acknowledged}");
    assert_fails(forum.archive_too_deep().await, "field `archive`");
    assert_fails(forum.fetch_too_deep().await, "`fetch`");
    assert_fails(forum.archive(Comment::with_depth(TOO_DEEP)).send().await, "cannot be read back");
    node.stop().await;

    let node = start(folder.path()).await;
    assert_eq!(node.client().object::<Forum>("a").depth().await.unwrap(), acknowledged);
    node.stop().await;
}
