//! Replaces the key that encrypts query tokens and the cookies of the web UI.

use abide_engine::request::EngineError;
use abide_model::access::{AccessAction, SessionKeyRotation};

use crate::lease::LEASE;
use crate::{Authenticator, secret};

impl Authenticator {
    /// Ends all sessions and query tokens, and returns once every node with a lease has the new key.
    ///
    /// # Errors
    /// Fails without a quorum.
    pub async fn rotate_session_key(&self) -> Result<(), EngineError> {
        self.0.engine.access().confirm().await?;
        self.replace_key(self.key_generation()).await?;
        if !self.is_alone() {
            tokio::time::sleep(LEASE).await;
        }
        Ok(())
    }

    /// Replaces a key that a restore has removed, or a stored key of generation 0, which old snapshots may contain.
    pub(crate) async fn ensure_private_key(&self) -> Result<(), EngineError> {
        let wanted = self.0.engine.cluster().wanted();
        let policy = &wanted.access;
        let is_private = policy.key_generation > 0 && !policy.session_key.is_empty();
        // The first node token brings the first key.
        if is_private || policy.installed.is_empty() {
            return Ok(());
        }
        self.replace_key(policy.key_generation).await
    }

    pub(crate) fn key_generation(&self) -> u64 {
        self.0.engine.cluster().wanted().access.key_generation
    }

    async fn replace_key(&self, replaces: u64) -> Result<(), EngineError> {
        let key = secret::random::<32>().into();
        self.change(AccessAction::RotateKey(SessionKeyRotation { replaces, key })).await
    }
}
