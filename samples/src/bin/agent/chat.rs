//! A chat in its tenant's list. All handlers are turns, so none waits for a running answer.

use abide::prelude::*;

use crate::agent::Agent;

const QUESTION_CHARS_MAX: usize = 20_000;
const TITLE_CHARS_MAX: usize = 60;
/// The page shows this many waiting questions. The agent answers all of them.
const WAITING_MAX: usize = 32;

// ANCHOR: chat
#[object(index(by_tenant(tenant, asked_at, title), public))]
pub(crate) struct Chat {
    tenant: String,
    asked_at: Millis,
    title: String,
    /// The questions that the agent has not begun to answer, oldest first.
    waiting: Vec<String>,
}

#[handlers]
impl Chat {
    fn ask(&mut self, cx: &mut Turn, question: String) -> Result<(), Terminal> {
        let question = checked(&question, QUESTION_CHARS_MAX)?;
        self.tenant = tenant_of(cx.key()).to_owned();
        self.asked_at = cx.now();
        if self.title.is_empty() {
            self.title = question.chars().take(TITLE_CHARS_MAX).collect();
        }
        if self.waiting.len() == WAITING_MAX {
            self.waiting.remove(0);
        }
        self.waiting.push(question.clone());
        cx.object::<Agent>(cx.key()).answer(question).send();
        Ok(())
    }

    /// Also removes the earlier questions, because an operator may have cancelled their answers.
    #[handler(private)]
    fn begin(&mut self, _cx: &mut Turn, question: String) {
        if let Some(place) = self.waiting.iter().position(|waiting| *waiting == question) {
            self.waiting.drain(..=place);
        }
    }

    fn waiting(&self, _cx: &Read) -> Vec<String> {
        self.waiting.clone()
    }

    fn rename(&mut self, _cx: &mut Turn, title: String) -> Result<(), Terminal> {
        self.title = checked(&title, TITLE_CHARS_MAX)?;
        Ok(())
    }
}
// ANCHOR_END: chat

pub(crate) fn tenant_of(key: &str) -> &str {
    key.split_once('/').map_or(key, |(tenant, _)| tenant)
}

fn checked(text: &str, chars_max: usize) -> Result<String, Terminal> {
    let text = text.trim();
    if text.is_empty() || text.chars().count() > chars_max {
        return Err(Terminal::new(400, format!("write between 1 and {chars_max} characters")));
    }
    Ok(text.to_owned())
}
