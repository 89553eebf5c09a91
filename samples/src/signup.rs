//! A signup workflow that waits up to a day for the user to follow an e-mailed link.

use abide::prelude::*;
use abide::{Server, ServerBuilder};

const LINK_TIME: Duration = Duration::from_secs(24 * 60 * 60);
/// The promise that holds the link's secret.
const SECRET: &str = "secret";
/// The promise that following the link resolves.
const CONFIRMED: &str = "confirmed";

/// Returns the sample's bindings.
#[must_use]
pub fn server() -> ServerBuilder {
    Server::builder().bind::<Signup>().bind::<Letterbox>()
}

/// A signup, keyed by user name. The name stays taken while the workflow is retained.
#[workflow(retention = "7d")]
pub struct Signup {
    status: SignupStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SignupStatus {
    #[default]
    New,
    Mailed {
        email: String,
    },
    Done,
    Expired,
}

#[handlers]
impl Signup {
    /// Mails a link, waits for confirmation or expiry, and returns the final status.
    #[handler(journal_retention = "1d")]
    async fn run(&mut self, cx: &mut Flow, email: String) -> Result<SignupStatus, Terminal> {
        let name = cx.key();
        // Use OS randomness in a step. The seed of `cx.random` is too short for a secret.
        let secret = cx.run("draw a secret", || async { Ok(format!("{:016x}", getrandom::u64()?)) }).await?;
        cx.promise::<String>(SECRET).resolve(&secret).await?;
        let link = format!("/Signup/{name}/confirm with \"{secret}\"");
        cx.object::<Letterbox>(&email).deliver(format!("Welcome, {name}! To confirm, open {link}.")).send();
        self.status = SignupStatus::Mailed { email: email.clone() };
        self.status = if self.is_confirmed(cx).await? {
            cx.object::<Letterbox>(&email).deliver(format!("You are in, {name}.")).send();
            SignupStatus::Done
        } else {
            SignupStatus::Expired
        };
        Ok(self.status.clone())
    }

    /// Handles the link in the e-mail.
    #[handler(journal_retention = "1d")]
    async fn confirm(&self, cx: &mut Flow, secret: String) -> Result<String, Terminal> {
        if cx.promise::<String>(SECRET).peek().await? != Some(secret) {
            return Err(Terminal::new(403, "this link is not ours"));
        }
        match cx.promise(CONFIRMED).resolve(&true).await {
            Ok(()) => Ok("confirmed".to_owned()),
            // The link was already used or has expired. The promise records which.
            Err(refused) if refused.code == 409 => {
                cx.promise::<bool>(CONFIRMED).await.map(|_| "confirmed before".to_owned())
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the signup's progress.
    fn status(&self, _cx: &Read) -> SignupStatus {
        self.status.clone()
    }
}

impl Signup {
    /// Waits until the link is followed, or has expired.
    async fn is_confirmed(&self, cx: &Flow) -> Result<bool, Terminal> {
        if let Ok(confirmed) = cx.timeout(LINK_TIME, cx.promise(CONFIRMED)).await {
            return confirmed;
        }
        // Reject later confirmations.
        match cx.promise::<bool>(CONFIRMED).reject(410, "the link has expired").await {
            Ok(()) => Ok(false),
            // A confirmation won the race and was already acknowledged.
            Err(refused) if refused.code == 409 => Ok(true),
            Err(error) => Err(error),
        }
    }
}

/// The mail for one address. It replaces an e-mail provider in this sample.
#[object]
pub struct Letterbox {
    letters: Vec<String>,
}

const LETTERS_MAX: usize = 20;

#[handlers]
impl Letterbox {
    /// Stores a letter and drops the oldest one if the box is full.
    #[handler(private)]
    fn deliver(&mut self, _cx: &mut Turn, letter: String) {
        self.letters.push(letter);
        let surplus = self.letters.len().saturating_sub(LETTERS_MAX);
        self.letters.drain(..surplus);
    }

    /// Returns the letters, oldest first.
    fn letters(&self, _cx: &Read) -> Vec<String> {
        self.letters.clone()
    }
}
