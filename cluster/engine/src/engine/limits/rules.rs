//! Stores the concurrency rules of scopes, and applies them to the limits that are in use.

use abide_host::Refusal;
use abide_macros::boxed;
use abide_model::command::{Body, Control, MetaAction, MetaCommand};
use abide_model::effect::Answer;
use abide_model::id::PartitionId;
use abide_model::permit::{Claimant, PermitAction, PermitMessage};
use abide_model::scope_rule::{self, ScopeRuleCommand, ScopeRulesRow};
use abide_model::table::ScopeRules;
use abide_model::view::View as _;

use super::ClusterLimits;
use crate::request::EngineError;

const LIMITS_PER_PAGE: usize = 256;

impl ClusterLimits {
    /// Returns the rules as this node knows them.
    #[must_use]
    pub fn known_rules(&self) -> ScopeRulesRow {
        self.router.cluster().wanted().scope_rules.clone()
    }

    /// Returns the rules with all acknowledged changes.
    #[boxed]
    pub async fn rules(&self) -> Result<ScopeRulesRow, EngineError> {
        Ok(self.reader.inspect(PartitionId::META, |view| view.get::<ScopeRules>(&())).await?.unwrap_or_default())
    }

    /// Changes rules, and returns all of them.
    #[boxed]
    pub async fn change_rules(&self, command: ScopeRuleCommand) -> Result<ScopeRulesRow, EngineError> {
        let body = Body::Meta(MetaCommand::new(MetaAction::ScopeRules(command)));
        if let Answer::Refused(failure) = self.router.propose_in(PartitionId::META, body).await? {
            return Err(failure.into());
        }
        let rules = self.rules().await.map_err(|_| Refusal::OutcomeUnknown)?;
        self.resize_limits(&rules).await.map_err(|_| Refusal::OutcomeUnknown)?;
        Ok(rules)
    }

    /// A limit otherwise takes new numbers only from its next request, and its waiters are suspended.
    async fn resize_limits(&self, rules: &ScopeRulesRow) -> Result<(), EngineError> {
        let mut after = None;
        loop {
            let page = self.list(Some(scope_rule::LIMIT_NAME), LIMITS_PER_PAGE, after.as_deref()).await?;
            for usage in page.items {
                let path = usage.limit.tenant.unwrap_or_default();
                let limit = scope_rule::limit(&path, rules.concurrency(&path));
                if limit.max != usage.limit.permits {
                    let key = limit.partition_key();
                    let update =
                        PermitMessage { action: PermitAction::Update.into(), limit, claimant: Claimant::default() };
                    let command = Control { release: Some(Box::new(update)), ..Control::default() };
                    self.router.propose_at(key, Body::Control(command)).await?;
                }
            }
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }
}
