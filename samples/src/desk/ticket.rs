//! Tickets: the conversation, and the approval of a refund.

use abide::Log;
use abide::prelude::*;
use schemars::JsonSchema;

use super::access;
use super::answer::{Answer, Question};
use super::customer::Customer;
use super::model::Completion;
use super::text::{MESSAGE_CHARS_MAX, checked};

#[object(authorize = access::owner_or_agent)]
pub struct Ticket {
    summary: Option<TicketSummary>,
    messages: Log<TicketMessage>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TicketSummary {
    pub subject: String,
    pub customer_name: String,
    pub is_closed: bool,
    /// The key of the answer that the assistant is writing.
    pub answer: Option<String>,
    /// A ticket has at most one refund.
    pub refund: Option<Refund>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Refund {
    pub cents: u64,
    pub status: RefundStatus,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RefundStatus {
    Requested,
    Approved,
    Declined,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TicketMessage {
    pub author: Author,
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Author {
    Customer,
    Assistant,
    Agent,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Opening {
    pub customer_name: String,
    pub subject: String,
    pub text: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FinishedAnswer {
    pub key: String,
    pub completion: Completion,
}

#[handlers]
impl Ticket {
    #[handler(private)]
    fn create(&mut self, cx: &mut Turn, opening: Opening) -> Result<(), Terminal> {
        let Opening { customer_name, subject, text } = opening;
        self.summary = Some(TicketSummary { subject, customer_name, ..TicketSummary::default() });
        self.ask(cx, text)
    }

    /// Adds a message of the customer, which the assistant answers. It reopens a closed ticket.
    #[handler(authorize = access::owner)]
    fn ask(&mut self, cx: &mut Turn, text: String) -> Result<(), Terminal> {
        let summary = self.summary.as_mut().ok_or_else(no_ticket)?;
        let text = checked("message", &text, MESSAGE_CHARS_MAX)?;
        let index = self.messages.push(TicketMessage { author: Author::Customer, text: text.clone() });
        let answer = format!("{}/{index}", cx.key());
        let question = Question { ticket: cx.key().to_owned(), text, has_refund: summary.refund.is_some() };
        cx.workflow::<Answer>(&answer).run(question).send();
        summary.answer = Some(answer);
        summary.is_closed = false;
        Ok(())
    }

    /// Adds the assistant's message. The assistant can only request a refund, because an agent must approve it.
    #[handler(private)]
    fn add_answer(&mut self, cx: &mut Turn, answer: FinishedAnswer) {
        let Some(summary) = &mut self.summary else {
            // The ticket was erased while this message was in flight, and the message must leave no trace either.
            cx.erase_key::<Answer>(answer.key);
            cx.erase();
            return;
        };
        if summary.answer.as_ref() == Some(&answer.key) {
            summary.answer = None;
        }
        if let Some(cents) = answer.completion.refund_cents {
            summary.refund.get_or_insert(Refund { cents, status: RefundStatus::Requested });
        }
        self.messages.push(TicketMessage { author: Author::Assistant, text: answer.completion.text });
    }

    /// Adds a message of an agent.
    #[handler(authorize = access::agent)]
    fn reply(&mut self, _cx: &mut Turn, text: String) -> Result<(), Terminal> {
        self.summary.as_ref().ok_or_else(no_ticket)?;
        let text = checked("message", &text, MESSAGE_CHARS_MAX)?;
        self.messages.push(TicketMessage { author: Author::Agent, text });
        Ok(())
    }

    /// Approves the requested refund. The decision and the credit commit together, so the customer is paid once.
    #[handler(authorize = access::agent)]
    fn approve(&mut self, cx: &mut Turn) -> Result<(), Terminal> {
        let refund = self.requested_refund()?;
        refund.status = RefundStatus::Approved;
        cx.object::<Customer>(access::customer_of(cx.key())).credit(refund.cents).send();
        Ok(())
    }

    #[handler(authorize = access::agent)]
    fn decline(&mut self, _cx: &mut Turn) -> Result<(), Terminal> {
        self.requested_refund()?.status = RefundStatus::Declined;
        Ok(())
    }

    fn close(&mut self, _cx: &mut Turn) -> Result<(), Terminal> {
        self.summary.as_mut().ok_or_else(no_ticket)?.is_closed = true;
        Ok(())
    }

    /// Erases the ticket and its answers. The erasure follows the ticket's messages, so it covers questions in flight.
    #[handler(private)]
    fn erase(&mut self, cx: &mut Turn) {
        cx.erase_prefix::<Answer>(format!("{}/", cx.key()));
        cx.erase();
    }

    /// Returns nothing before the ticket is created and after an erasure.
    fn summary(&self, _cx: &Read) -> Option<TicketSummary> {
        self.summary.clone()
    }

    /// Publishes the conversation as a stream.
    fn messages(&self, _cx: &Read) -> &Log<TicketMessage> {
        &self.messages
    }
}

impl Ticket {
    fn requested_refund(&mut self) -> Result<&mut Refund, Terminal> {
        let summary = self.summary.as_mut().ok_or_else(no_ticket)?;
        let refund = summary.refund.as_mut().filter(|refund| refund.status == RefundStatus::Requested);
        refund.ok_or_else(|| Terminal::new(409, "no refund waits for a decision"))
    }
}

fn no_ticket() -> Terminal {
    Terminal::new(404, "the ticket does not exist")
}
