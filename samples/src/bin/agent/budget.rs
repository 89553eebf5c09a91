//! The tokens of one tenant. Each call of the model pays a deposit first, so parallel chats see each other's calls.

use abide::prelude::*;
use schemars::JsonSchema;

/// Tokens that a call costs until the model reports its usage. A stopped or failed call never reports it.
pub(crate) const DEPOSIT: u64 = 1_000;
const DEFAULT_LIMIT: u64 = 200_000;

#[object]
pub(crate) struct Budget {
    used: u64,
    limit: Option<u64>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Usage {
    pub(crate) used: u64,
    pub(crate) limit: u64,
}

#[handlers]
impl Budget {
    #[handler(private)]
    fn pay_deposit(&mut self, _cx: &mut Turn) -> Result<(), Terminal> {
        self.used = self.used.saturating_add(DEPOSIT);
        if self.used > self.limit.unwrap_or(DEFAULT_LIMIT) {
            return Err(Terminal::new(402, "the budget is used up"));
        }
        Ok(())
    }

    /// Replaces one deposit with the real cost, which may exceed the limit.
    #[handler(private)]
    fn settle(&mut self, _cx: &mut Turn, tokens: u64) {
        self.used = self.used.saturating_sub(DEPOSIT).saturating_add(tokens);
    }

    fn set_limit(&mut self, _cx: &mut Turn, tokens: u64) {
        self.limit = Some(tokens);
    }

    fn usage(&self, _cx: &Read) -> Usage {
        Usage { used: self.used, limit: self.limit.unwrap_or(DEFAULT_LIMIT) }
    }
}
