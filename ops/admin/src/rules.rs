//! The concurrency rules of scopes and limit keys.

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use abide_api::{Rule, RuleBody, RuleLimits, RulePrecondition, RuleRemoval, Rules};
use abide_engine::engine::Engine;
use abide_model::error::{INVALID_REQUEST, TOO_LARGE};
use abide_model::scope_rule::{self, DESCRIPTION_BYTES_MAX, RULES_MAX, ScopeRule, ScopeRuleChange, ScopeRuleCommand};
use axum::Router;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post, put};

use super::answer::{self, AdminError};
use super::{cluster_limits, request};

pub(super) fn routes() -> Router<Engine> {
    // The path of Restate's rules is also that of a native limit with the name `rules`.
    let describe_limit = async |engine: State<Engine>, query: request::Parameters| {
        cluster_limits::describe(engine, Path("rules".to_owned()), query).await
    };
    Router::new()
        .route("/rules", get(list))
        .route("/limits/rules", put(set).get(describe_limit))
        .route("/limits/rules/bulk-delete", post(remove))
}

async fn list(State(engine): State<Engine>) -> Result<Response, AdminError> {
    let rules = engine.limits().rules().await?.rules.iter().map(document).collect();
    Ok(answer::json(&Rules { rules }))
}

async fn set(State(engine): State<Engine>, body: Bytes) -> Result<Response, AdminError> {
    let bodies: Vec<RuleBody> = request::json(&body)?;
    let change = |RuleBody { pattern, limits, description, disabled, precondition }| ScopeRuleChange {
        rule: ScopeRule {
            pattern,
            concurrency: limits.concurrency.map(NonZeroU32::get),
            description,
            disabled,
            ..ScopeRule::default()
        },
        removes: false,
        expected: match precondition {
            RulePrecondition::None => None,
            RulePrecondition::Matches { version } => Some(version.get()),
            RulePrecondition::DoesNotExist => Some(0),
        },
    };
    let command = checked(bodies.into_iter().map(change).collect())?;
    let stored = engine.limits().change_rules(command.clone()).await?;
    let rules = command.changes.iter().filter_map(|change| stored.get(&change.rule.pattern));
    Ok(answer::json(&rules.map(document).collect::<Vec<_>>()))
}

async fn remove(State(engine): State<Engine>, body: Bytes) -> Result<Response, AdminError> {
    let removals: Vec<RuleRemoval> = request::json(&body)?;
    let change = |RuleRemoval { pattern, expected_version }| ScopeRuleChange {
        rule: ScopeRule { pattern, ..ScopeRule::default() },
        removes: true,
        expected: expected_version.map(NonZeroU32::get),
    };
    let command = checked(removals.into_iter().map(change).collect())?;
    let before = engine.limits().rules().await?;
    let removed = command.changes.iter().filter_map(|change| before.get(&change.rule.pattern));
    let patterns: BTreeSet<_> = removed.map(|rule| rule.pattern.clone()).collect();
    engine.limits().change_rules(command).await?;
    Ok(answer::json(&patterns))
}

fn checked(changes: Vec<ScopeRuleChange>) -> Result<ScopeRuleCommand, AdminError> {
    let too_large = |text| Err(AdminError::new(StatusCode::PAYLOAD_TOO_LARGE, TOO_LARGE, text));
    if changes.len() > RULES_MAX {
        return too_large(format!("a request changes at most {RULES_MAX} rules"));
    }
    for (position, ScopeRuleChange { rule, .. }) in changes.iter().enumerate() {
        if !scope_rule::is_pattern(&rule.pattern) {
            let text = format!(
                "rule {position}: a pattern has one to three parts, separated by `/`; each is `*`, or 1 to 36 ASCII \
                 letters, digits, `_`, `.` or `-`"
            );
            return Err(AdminError::new(StatusCode::UNPROCESSABLE_ENTITY, INVALID_REQUEST, text));
        }
        if rule.description.as_ref().is_some_and(|text| text.len() > DESCRIPTION_BYTES_MAX) {
            return too_large(format!("rule {position}: a description has at most {DESCRIPTION_BYTES_MAX} bytes"));
        }
    }
    Ok(ScopeRuleCommand { changes })
}

fn document(rule: &ScopeRule) -> Rule {
    Rule {
        pattern: rule.pattern.clone(),
        limits: RuleLimits { concurrency: rule.concurrency.and_then(NonZeroU32::new) },
        description: rule.description.clone(),
        disabled: rule.disabled,
        version: rule.version,
        last_modified_millis_since_epoch: rule.modified_at,
    }
}
