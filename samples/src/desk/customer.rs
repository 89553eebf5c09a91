//! Customers, and the erasure of their data.

use abide::prelude::*;
use schemars::JsonSchema;

use super::access;
use super::answer::Answer;
use super::text::{LINE_CHARS_MAX, MESSAGE_CHARS_MAX, checked};
use super::ticket::{Opening, Ticket};

/// Maximum tickets of one customer.
const TICKETS_MAX: u64 = 100;

#[object(authorize = access::account_holder)]
pub struct Customer {
    profile: Option<Profile>,
    /// The profile's address in lower case. An erasure frees it.
    #[index(unique)]
    email: Option<String>,
    refunded_cents: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Profile {
    pub name: String,
    pub email: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NewTicket {
    pub subject: String,
    pub text: String,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Account {
    pub profile: Profile,
    pub refunded_cents: u64,
}

#[handlers]
impl Customer {
    /// Creates the account, or changes its profile. Fails with 409 if another customer has the address.
    fn register(&mut self, _cx: &mut Turn, profile: Profile) -> Result<(), Terminal> {
        let name = checked("name", &profile.name, LINE_CHARS_MAX)?;
        let email = checked("address", &profile.email, LINE_CHARS_MAX)?;
        self.email = Some(email.to_lowercase());
        self.profile = Some(Profile { name, email });
        Ok(())
    }

    /// Opens a ticket and returns its key.
    #[handler(journal_retention = "1d")]
    async fn open(&mut self, cx: &mut Flow, new: NewTicket) -> Result<String, Terminal> {
        let profile = self.profile.as_ref().ok_or_else(|| Terminal::new(404, "create an account first"))?;
        if cx.count(Ticket::by_customer().eq(cx.key())).await?.count >= TICKETS_MAX {
            return Err(Terminal::new(409, format!("a customer may have {TICKETS_MAX} tickets")));
        }
        let opening = Opening {
            customer_name: profile.name.clone(),
            subject: checked("subject", &new.subject, LINE_CHARS_MAX)?,
            text: checked("message", &new.text, MESSAGE_CHARS_MAX)?,
        };
        // A counter would start over after an erasure, and a late request for an old ticket could reach a new one.
        let key = format!("{}/{:016x}", cx.key(), cx.random());
        // The flow holds the customer until the ticket is indexed, so the next `open` counts it.
        cx.object::<Ticket>(&key).create(opening).await?;
        Ok(key)
    }

    /// Books an approved refund.
    #[handler(private)]
    fn credit(&mut self, _cx: &mut Turn, cents: u64) -> Result<(), Terminal> {
        if self.profile.is_none() {
            return Err(Terminal::new(404, "the customer does not exist"));
        }
        self.refunded_cents += cents;
        Ok(())
    }

    /// Erases the customer with all tickets and answers, including their results, journals and pending messages.
    fn erase(&mut self, cx: &mut Turn) {
        let prefix = format!("{}/", cx.key());
        cx.erase_prefix::<Ticket>(&prefix);
        cx.erase_prefix::<Answer>(&prefix);
        cx.erase();
    }

    /// Returns nothing before the registration and after an erasure.
    fn account(&self, _cx: &Read) -> Option<Account> {
        Some(Account { profile: self.profile.clone()?, refunded_cents: self.refunded_cents })
    }
}
