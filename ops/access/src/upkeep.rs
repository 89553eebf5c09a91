//! The start and the background work of access control.

use std::path::Path;
use std::sync::PoisonError;
use std::time::Duration;

use abide_api::Role;
use abide_engine::clock;
use abide_engine::request::EngineError;
use abide_engine::shutdown::Stop;
use abide_model::access::{AccessAction, InstallToken, TokenRow, TokenUses, node_token_name};
use abide_model::table::NodeState;
use tokio::time::{Instant, sleep, timeout};

use crate::token_file::TokenFileError;
use crate::{Authenticator, secret, token_file};

/// Maximum time that each step of the start waits for other nodes.
const START_TIMEOUT: Duration = Duration::from_secs(2);
const START_POLL_INTERVAL: Duration = Duration::from_millis(5);
const INTERVAL: Duration = Duration::from_millis(500);
/// Time between two orders that drop expired audit entries.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// Time that a stopping node has to store its last audit entries.
const STOP_TIMEOUT: Duration = Duration::from_millis(250);
/// Lag of a token's stored last use at which it is updated, in ms.
const USE_LAG_MS: u64 = 60_000;

impl Authenticator {
    /// Learns whether the cluster requires tokens, and if so registers the `admin-token` file in `data`. Call it before
    /// the node serves requests.
    pub async fn start(&self, data: &Path) -> Result<(), TokenFileError> {
        poll(|| self.is_required() || self.knows_majority()).await;
        for warning in self.warnings() {
            tracing::warn!("{warning}");
        }
        if !self.is_required() {
            return Ok(());
        }
        let path = data.join(token_file::NAME);
        let hash = token_file::load_or_create(&path).map_err(|source| TokenFileError { path, source })?;
        let role = Role::Admin.to_string();
        let created_at = clock::wall().0;
        let _ = self.0.node_token.set(TokenRow { hash: hash.into(), role, created_at, ..TokenRow::default() });
        self.0.index.write().unwrap_or_else(PoisonError::into_inner).version = None;

        let cluster = self.0.engine.cluster();
        poll(|| cluster.has_meta_tables()).await;
        if cluster.has_meta_tables() {
            // `run` retries after a failure.
            let registration = async {
                self.register().await?;
                // A restored cluster that knows this node's token has no key yet.
                self.ensure_private_key().await
            };
            let _ = timeout(START_TIMEOUT, registration).await;
        }
        Ok(())
    }

    /// Renews the lease, revokes the tokens of former nodes, and stores audit entries and the last uses of tokens,
    /// until the node stops.
    pub async fn run(self, stop: Stop) {
        tokio::select! {
            () = self.0.lease.renew(&self.0.engine) => {}
            () = self.store_periodically() => {}
            () = stop.requested() => {}
        }
        self.0.audit.close_windows(u64::MAX);
        let _ = timeout(STOP_TIMEOUT, self.store_audit()).await;
    }

    /// Returns whether a majority of the nodes has reported whether it requires tokens.
    fn knows_majority(&self) -> bool {
        let cluster = self.0.engine.cluster();
        let wanted = cluster.wanted();
        let members = wanted.nodes.values().filter(|row| row.state() != NodeState::Removed).count();
        let others = cluster.statuses().keys().filter(|node| **node != cluster.node()).count();
        // The tables of a new node are incomplete until they list the node itself.
        if wanted.nodes.contains_key(&cluster.node()) { others >= members / 2 } else { others > 0 }
    }

    async fn store_periodically(&self) {
        let mut expired = Instant::now();
        loop {
            sleep(INTERVAL).await;
            if !self.0.engine.cluster().has_meta_tables() {
                continue;
            }
            self.0.audit.close_windows(clock::wall().0);
            let mut results = vec![
                self.register().await,
                self.ensure_private_key().await,
                self.revoke_former_nodes().await,
                self.store_audit().await,
                self.store_uses().await,
            ];
            if expired.elapsed() >= EXPIRY_INTERVAL {
                expired = Instant::now();
                results.push(self.expire_audit().await);
            }
            for error in results.into_iter().filter_map(Result::err) {
                tracing::debug!(%error, "cannot update the access tables yet");
            }
        }
    }

    /// Stores this node's token and its setting `auth.required` in meta, unless they are there.
    async fn register(&self) -> Result<(), EngineError> {
        let engine = &self.0.engine;
        let cluster = self.0.engine.cluster();
        let Some(row) = self.0.node_token.get() else { return Ok(()) };
        let lacks_token = || cluster.wanted().access.installed.get(&cluster.node().0) != Some(&row.hash);
        let lacks_setting = || cluster.has_tokens_configured() && !cluster.wanted().access.required;
        if !lacks_token() && !lacks_setting() {
            return Ok(());
        }
        engine.access().confirm().await?;
        if lacks_token() {
            let session_key = secret::random::<32>().into();
            let install = InstallToken { node: cluster.node().0, row: row.clone(), session_key };
            let path = format!("/tokens/{}", node_token_name(cluster.node()));
            self.propose_audited(AccessAction::Install(install), "START", &path, "registered the file `admin-token`")
                .await?;
        }
        if lacks_setting() {
            self.propose_audited(AccessAction::Require(true), "START", "/auth", "turned on `auth.required`").await?;
        }
        engine.access().confirm().await
    }

    async fn store_uses(&self) -> Result<(), EngineError> {
        let mut uses = TokenUses::default();
        for (name, row) in &self.0.engine.cluster().wanted().tokens {
            let is_newer = |time: &u64| row.last_used_at.is_none_or(|stored| *time >= stored + USE_LAG_MS);
            uses.times.extend(self.index().used_at(row).filter(is_newer).map(|time| (name.clone(), time)));
        }
        if uses.times.is_empty() { Ok(()) } else { self.0.engine.access().order(AccessAction::Used(uses)).await }
    }
}

/// Waits up to [`START_TIMEOUT`] for a condition. It polls, because status reports wake no watcher.
async fn poll(condition: impl Fn() -> bool) {
    let begun = Instant::now();
    while !condition() && begun.elapsed() < START_TIMEOUT {
        sleep(START_POLL_INTERVAL).await;
    }
}
