//! Streaming flows that fail, are stopped or run again.

use abide::prelude::*;
use abide::testing::{OperatorOrder, World};
use abide::{Log, Registry};

use self::Event::{Discard, Note, Word};
use super::{failure_of, restart};
use crate::SECOND;
use crate::rolling::Trio;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Event {
    Word(u32),
    Discard(u64),
    Note,
}

#[object]
struct Chat {
    events: Log<Event>,
    topic: String,
    tickets: Vec<u32>,
    is_repaired: bool,
}

#[handlers]
impl Chat {
    /// Fails after two words until the chat is repaired.
    #[handler(journal_retention = "1d")]
    async fn answer(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let is_repaired = self.is_repaired;
        cx.run_streaming("write", &mut self.events, Discard, |output| async move {
            output.push(Word(0))?;
            output.push(Word(1))?;
            if is_repaired { Ok(output.push(Word(2))?) } else { Err(StepError::terminal(422, "refused")) }
        })
        .await
    }

    async fn refuse(&mut self, cx: &mut Flow, has_timeout: bool) -> Result<(), Terminal> {
        self.topic = "before".into();
        let write = |output: abide::LogWriter<Event>| async move { Ok(output.push(Word(0))?) };
        if has_timeout {
            cx.timeout(SECOND, cx.run_streaming("write", &mut self.events, Discard, write)).await??;
        } else {
            cx.run_streaming("write", &mut self.events, Discard, write).await?;
        }
        self.topic = "after".into();
        self.events.push(Note);
        Err(Terminal::new(402, "no credit"))
    }

    /// Changes a field while it builds the step.
    async fn spend_ticket(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.tickets = vec![1, 2];
        cx.run_streaming(&format!("{:?}", self.tickets.pop()), &mut self.events, Discard, |_| async { Ok(()) }).await?;
        Err(Terminal::new(402, "no credit"))
    }

    fn repair(&mut self, _cx: &mut Turn) {
        self.is_repaired = true;
    }

    fn note(&mut self, _cx: &mut Turn) {
        self.events.push(Note);
    }

    fn events(&self, _cx: &Read) -> &Log<Event> {
        &self.events
    }
}

async fn events(world: &World, key: &str) -> Vec<Event> {
    world.client().object::<Chat>(key).events(0).await.unwrap().entries
}

#[abide::test(bind(Chat))]
async fn error_after_a_streaming_step_keeps_later_changes(world: World) {
    for (key, has_timeout) in [("plain", false), ("timeout", true)] {
        world.client().object::<Chat>(key).refuse(has_timeout).await.unwrap_err();
        assert_eq!(world.state::<Chat>(key).topic, "after", "{key}");
        assert_eq!(events(&world, key).await, [Word(0), Note], "{key}");
    }
}

#[abide::test(bind(Chat))]
async fn error_after_a_streaming_step_keeps_the_changes_of_its_arguments(world: World) {
    world.client().object::<Chat>("a").spend_ticket().await.unwrap_err();
    assert_eq!(world.state::<Chat>("a").tickets, [1]);
}

async fn failed_answer(world: &World) -> InvocationId {
    let id = world.client().object::<Chat>("a").answer().send().await.unwrap().id;
    world.advance(SECOND).await;
    assert!(failure_of(world, id).is_some());
    id
}

#[abide::test(bind(Chat))]
async fn restarts_of_a_streaming_flow_mark_the_earlier_output(world: World) {
    let second = restart(&world, failed_answer(&world).await, 0).await.unwrap();
    world.client().object::<Chat>("a").repair().await.unwrap();
    restart(&world, second, 0).await.unwrap();
    world.advance(SECOND).await;
    let expected = [Word(0), Word(1), Discard(2), Word(0), Word(1), Discard(2), Word(0), Word(1), Word(2)];
    assert_eq!(events(&world, "a").await, expected);
}

#[test]
fn redrive_of_a_streaming_flow_marks_the_earlier_output() {
    Trio::run(Registry::builder().bind::<Chat>().build(), async |trio| {
        let client = trio.client(0).await;
        let engine = trio.engine(0).await;
        let chat = client.object::<Chat>("a");
        chat.answer().send().await.unwrap();
        trio.advance(SECOND).await;
        chat.repair().await.unwrap();
        let letters = engine.inspection().letters(None, 10, None).await.unwrap().items;
        engine.redrive(&letters[0].at).await.unwrap();
        trio.advance(SECOND).await;
        let expected = [Word(0), Word(1), Discard(2), Word(0), Word(1), Word(2)];
        assert_eq!(chat.events(0).await.unwrap().entries, expected);
    });
}

#[abide::test(bind(Chat))]
async fn restart_marks_no_entries_of_other_invocations(world: World) {
    let first = failed_answer(&world).await;
    let second = failed_answer(&world).await;
    restart(&world, first, 0).await.unwrap();
    world.client().object::<Chat>("a").note().await.unwrap();
    restart(&world, second, 0).await.unwrap();
    world.advance(SECOND).await;
    let expected = [Word(0), Word(1), Word(0), Word(1), Word(0), Word(1), Note, Word(0), Word(1)];
    assert_eq!(events(&world, "a").await, expected);
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Ending {
    Success,
    Error,
    ErrorBeforeOutput,
    Exhaustion,
    Cancel,
    Kill,
}

/// A workflow that never closes its log.
#[workflow]
struct Essay {
    output: Log<Event>,
}

#[handlers]
impl Essay {
    #[handler(retry(max_attempts = 1, exhausted = "fail"))]
    async fn run(&mut self, cx: &mut Flow, ending: Ending) -> Result<(), Terminal> {
        if ending == Ending::ErrorBeforeOutput {
            cx.sleep(10 * SECOND).await?;
            return Err(Terminal::new(402, "no credit"));
        }
        cx.run_streaming("write", &mut self.output, Discard, |output| async move {
            output.push(Word(0))?;
            tokio::time::sleep(10 * SECOND).await;
            match ending {
                Ending::Error => Err(StepError::terminal(422, "refused")),
                Ending::Exhaustion => Err(StepError::retryable("the connection broke")),
                _ => Ok(()),
            }
        })
        .await
    }

    fn output(&self, _cx: &Read) -> &Log<Event> {
        &self.output
    }

    /// Reads the stream through the log of the partition.
    async fn is_over(&self, cx: &mut Flow) -> Result<bool, Terminal> {
        Ok(cx.workflow::<Self>(cx.key()).output(0).await?.closed)
    }
}

#[abide::test(bind(Essay))]
async fn stream_of_a_workflow_closes_however_its_run_ends(world: World) {
    use Ending::{Cancel, Error, ErrorBeforeOutput, Exhaustion, Kill, Success};
    for ending in [Success, Error, ErrorBeforeOutput, Exhaustion, Cancel, Kill] {
        let essay = world.client().workflow::<Essay>(format!("{ending:?}"));
        let id = essay.run(ending).send().await.unwrap().id;
        world.advance(SECOND).await;
        let mut pages = essay.output(0).watch();
        let open = pages.next().await.unwrap().unwrap();
        assert!(!open.closed && !essay.is_over().await.unwrap(), "{ending:?}");

        match ending {
            Cancel => drop(world.control(id, OperatorOrder::Cancel).await.unwrap()),
            Kill => drop(world.control(id, OperatorOrder::Kill).await.unwrap()),
            _ => {}
        }
        let next = tokio::time::timeout(60 * SECOND, pages.next()).await;
        let last = next.unwrap_or_else(|_| panic!("the reader waits after {ending:?}")).unwrap().unwrap();
        assert!(last.closed && essay.is_over().await.unwrap(), "{ending:?}");
        assert_eq!(last.entries, open.entries);
    }
}
