//! Streaming steps that are interrupted, and streams whose data is removed.

use std::ops::Range;

use abide::prelude::*;
use abide::testing::{OperatorOrder, World, crash_at_every_commit, deploy_at_every_commit};
use abide::{Log, LogWriter};

use self::Event::{Discard, Note, Word};
use super::{MINUTE, ODD_TEXT, RESUME, order};
use crate::{SECOND, assert_fails};

/// The words of a step that outlasts every test.
const ENDLESS: Range<u32> = 0..100;
const FALLBACK: Range<u32> = 100..102;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Event {
    Word(u32),
    Discard(u64),
    /// An entry of the flow itself, with the index that the flow expects it to get.
    Note(u64),
}

async fn write(output: LogWriter<Event>, words: Range<u32>) -> Result<(), StepError> {
    for word in words {
        output.push(Word(word))?;
        tokio::time::sleep(SECOND).await;
    }
    Ok(())
}

/// Applies the retry marks, and asserts that each note has its expected index. Notes become `None`.
fn kept_words(events: Vec<Event>) -> Vec<Option<u32>> {
    let mut kept = Vec::new();
    for (index, event) in (0..).zip(events) {
        match event {
            Word(word) => kept.push(Some(word)),
            Discard(count) => kept.truncate(kept.len() - usize::try_from(count).unwrap()),
            Note(expected) => {
                assert_eq!(index, expected);
                kept.push(None);
            }
        }
    }
    kept
}

#[object]
struct Chat {
    events: Log<Event>,
    texts: Log<String>,
}

#[handlers]
impl Chat {
    /// Drops a running step after its second word, and streams a shorter answer.
    async fn hurry(&mut self, cx: &mut Flow, adds_note: bool) -> Result<(), Terminal> {
        let slow = |output| write(output, ENDLESS);
        let result = cx.timeout(SECOND * 3 / 2, cx.run_streaming("slow", &mut self.events, Discard, slow)).await;
        assert!(result.is_err());
        if adds_note {
            self.events.push(Note(self.events.end()));
        }
        cx.run_streaming("fallback", &mut self.events, Discard, |output| write(output, FALLBACK)).await?;
        // The flow is suspended here, so it replays both steps.
        cx.sleep(MINUTE).await?;
        self.events.push(Note(self.events.end()));
        Ok(())
    }

    /// Adds a note after its step, also after a cancellation.
    async fn answer(&mut self, cx: &mut Flow, words: u32) -> Result<(), Terminal> {
        let result = cx.run_streaming("write", &mut self.events, Discard, |output| write(output, 0..words)).await;
        self.events.push(Note(self.events.end()));
        cx.sleep(MINUTE).await?;
        result
    }

    /// Pushes its first word from another thread and the second from a task, while the step itself only waits.
    async fn delegate(&mut self, cx: &mut Flow) -> Result<bool, Terminal> {
        let (sender, kept) = std::sync::mpsc::channel();
        cx.run_streaming("delegate", &mut self.events, Discard, |output| async move {
            let for_thread = output.clone();
            let callback: Box<dyn Fn(u32) + Send + Sync> = Box::new(move |word| for_thread.push(Word(word)).unwrap());
            std::thread::spawn(move || callback(0)).join().unwrap();
            sender.send(output.clone()).unwrap();
            Ok(tokio::spawn(async move {
                tokio::time::sleep(SECOND).await;
                output.push(Word(1)).unwrap();
                tokio::time::sleep(10 * SECOND).await;
            })
            .await?)
        })
        .await?;
        Ok(kept.try_recv().is_ok_and(|late| late.push(Word(2)).is_err()))
    }

    async fn abandon(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.events.push(Note(self.events.end()));
        drop(cx.run_streaming("unused", &mut self.events, Discard, |output| write(output, ENDLESS)));
        self.events.push(Note(self.events.end()));
        cx.sleep(MINUTE).await
    }

    async fn repeat(&mut self, cx: &mut Flow, (text, times): (String, u32)) -> Result<(), Terminal> {
        let mark = |count: u64| count.to_string();
        cx.run_streaming("repeat", &mut self.texts, mark, |output| async move {
            for _ in 0..times {
                output.push(text.clone())?;
                tokio::time::sleep(SECOND).await;
            }
            Ok(())
        })
        .await
    }

    fn events(&self, _cx: &Read) -> &Log<Event> {
        &self.events
    }

    fn texts(&self, _cx: &Read) -> &Log<String> {
        &self.texts
    }
}

async fn words(world: &World) -> Vec<Option<u32>> {
    kept_words(world.client().object::<Chat>("a").events(0).await.unwrap().entries)
}

#[test]
fn streaming_step_dropped_by_a_timeout_keeps_its_entries_after_any_crash() {
    for adds_note in [false, true] {
        crash_at_every_commit(
            || World::builder().partitions(1).bind::<Chat>(),
            async |world| {
                world.client().object::<Chat>("a").hurry(adds_note).await.unwrap();
                let mut expected = vec![Some(0), Some(1)];
                expected.extend(adds_note.then_some(None));
                expected.extend([Some(100), Some(101), None]);
                let found = words(&world).await;
                // A retry has less time until the timeout, so it may lack the second word.
                if !found.contains(&Some(1)) {
                    expected.remove(1);
                }
                assert_eq!(found, expected);
            },
        );
    }
}

#[abide::test(bind(Chat), crash_at_every_commit)]
async fn streaming_step_that_is_never_polled_appends_nothing(world: World) {
    world.client().object::<Chat>("a").abandon().await.unwrap();
    assert_eq!(words(&world).await, [None, None]);
}

#[abide::test(bind(Chat))]
async fn cancelled_streaming_step_stops_and_lets_the_flow_append(world: World) {
    let id = world.client().object::<Chat>("a").answer(ENDLESS.end).send().await.unwrap().id;
    world.advance(SECOND * 3 / 2).await;
    order(&world, id, OperatorOrder::Cancel).await;
    world.crash().await;
    world.advance(2 * MINUTE).await;
    assert_eq!(world.unfinished().len(), 0);
    assert_eq!(words(&world).await, [Some(0), Some(1), None]);
}

#[abide::test(bind(Chat))]
async fn paused_streaming_step_stops_and_marks_its_output_when_resumed(world: World) {
    let chat = world.client().object::<Chat>("a");
    let id = chat.answer(3).send().await.unwrap().id;
    world.advance(SECOND * 3 / 2).await;
    order(&world, id, OperatorOrder::Pause).await;
    world.advance(MINUTE).await;
    assert_eq!(chat.events(0).await.unwrap().entries, [Word(0), Word(1)]);
    order(&world, id, RESUME).await;
    world.advance(2 * MINUTE).await;
    assert_eq!(chat.events(2).await.unwrap().entries, [Discard(2), Word(0), Word(1), Word(2), Note(6)]);
}

#[abide::test(bind(Chat))]
async fn streaming_step_with_empty_odd_or_oversized_entries_keeps_the_valid_ones(world: World) {
    let chat = world.client().object::<Chat>(ODD_TEXT);
    chat.repeat((String::new(), 0)).await.unwrap();
    chat.repeat((String::new(), 1)).await.unwrap();
    assert_fails(chat.repeat(("x".repeat(1 << 20), 1)).await, "more than the limit of 1048576");
    chat.repeat((ODD_TEXT.to_owned(), 1)).await.unwrap();
    assert_eq!(chat.texts(0).await.unwrap().entries, ["", ODD_TEXT]);
}

#[abide::test(bind(Chat))]
async fn streaming_step_beyond_its_size_limit_fails_and_keeps_earlier_entries(world: World) {
    let chat = world.client().object::<Chat>("a");
    assert_fails(chat.repeat(("x".repeat(1_000_000), 20)).await, "may stream at most 16777216 bytes");
    chat.repeat(("next".to_owned(), 1)).await.unwrap();
    assert_eq!(chat.texts(16).await.unwrap().entries, ["next"]);
}

mod plain {
    use super::*;

    /// An earlier build, whose events are a plain field.
    #[object]
    pub(super) struct Chat {
        events: Vec<Event>,
    }

    #[handlers]
    impl Chat {
        pub(super) fn note(&mut self, _cx: &mut Turn) {
            self.events.push(Note(0));
        }
    }
}

#[test]
fn streaming_step_on_a_plain_list_converts_it_after_any_crash() {
    crash_at_every_commit(
        || World::builder().partitions(1).bind::<plain::Chat>(),
        async |world| {
            world.client().object::<plain::Chat>("a").note().await.unwrap();
            world.deploy(World::builder().bind::<Chat>()).await;
            world.client().object::<Chat>("a").answer(2).await.unwrap();
            assert_eq!(words(&world).await, [None, Some(0), Some(1), None]);
        },
    );
}

mod renamed {
    use super::*;

    #[object]
    pub(super) struct Chat {
        #[serde(alias = "events")]
        history: Log<Event>,
        is_archived: bool,
    }

    #[handlers]
    impl Chat {
        async fn answer(&mut self, cx: &mut Flow, words: u32) -> Result<(), Terminal> {
            let result = cx.run_streaming("write", &mut self.history, Discard, |output| write(output, 0..words)).await;
            self.history.push(Note(self.history.end()));
            cx.sleep(MINUTE).await?;
            result
        }

        fn events(&self, _cx: &Read) -> &Log<Event> {
            &self.history
        }
    }
}

#[test]
fn streaming_step_with_its_log_renamed_at_any_commit_leaves_one_execution() {
    deploy_at_every_commit(
        || World::builder().partitions(1).bind::<Chat>(),
        || World::builder().bind::<renamed::Chat>().accept_loss("Chat.texts"),
        async |world| {
            world.client().object::<Chat>("a").answer(2).await.unwrap();
            assert_eq!(words(&world).await, [Some(0), Some(1), None]);
        },
    );
}

#[workflow]
struct Essay {
    output: Log<Event>,
}

#[handlers]
impl Essay {
    async fn run(&mut self, cx: &mut Flow, first: u32) -> Result<(), Terminal> {
        cx.run_streaming("write", &mut self.output, Discard, |output| write(output, first..first + 1)).await
    }

    fn output(&self, _cx: &Read) -> &Log<Event> {
        &self.output
    }
}

/// The ingress answers 410 when `created_at` changes.
#[test]
fn stream_of_a_workflow_with_any_retention_closes_expires_and_starts_over() {
    for retention in [Duration::ZERO, MINUTE] {
        World::builder().retention(retention).bind::<Essay>().run(async |world| {
            let essay = world.client().workflow::<Essay>("a");
            essay.run(0).send().await.unwrap();
            world.advance(SECOND / 2).await;
            let mut pages = essay.output(0).watch();
            let first = pages.next().await.unwrap().unwrap();
            assert_eq!(first.entries, [Word(0)]);
            assert!(pages.next().await.unwrap().unwrap().closed, "{retention:?}");
            let gone = pages.next().await.unwrap().unwrap();
            assert_eq!((gone.created_at, gone.end), (0, 0), "{retention:?}");

            essay.run(7).send().await.unwrap();
            world.advance(SECOND / 2).await;
            let second = pages.next().await.unwrap().unwrap();
            assert_eq!(second.entries, [Word(7)]);
            assert!(second.created_at > first.created_at && !second.closed, "{second:?}");
        });
    }
}

#[abide::test(bind(Chat))]
async fn writer_outside_of_the_steps_future_streams_until_the_step_ends(world: World) {
    let sent = world.client().object::<Chat>("a").delegate().send().await.unwrap();
    world.advance(2 * SECOND).await;
    assert_eq!(words(&world).await, [Some(0), Some(1)]);
    let is_late_push_refused: bool = world.client().invocation(sent.id).attach().await.unwrap();
    assert!(is_late_push_refused);
    assert_eq!(words(&world).await, [Some(0), Some(1)]);
}
