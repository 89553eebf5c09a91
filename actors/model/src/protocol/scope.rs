//! Scopes: namespaces for object keys, workflow keys and idempotency keys.
//!
//! The key `k` in the scope `s` is stored as the *qualified key* `⟦s⟧k`. State, mailboxes, promises and invocation ids
//! all derive from the key, so they are separate per scope although the rules know no scopes.

use crate::protocol::Header;

/// Longest scope name, in bytes.
pub const SCOPE_BYTES_MAX: usize = 36;
/// The header that names the scope of an invocation. Only the platform sets it.
pub const HEADER: &str = "x-restate-scope";

/// The error for a text that is not a scope name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a scope has 1 to {SCOPE_BYTES_MAX} ASCII letters, digits, `_`, `.` or `-`")]
pub struct InvalidScope;

/// A valid scope name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scope<'a>(&'a str);

impl<'a> Scope<'a> {
    ///
    /// # Errors
    /// [`InvalidScope`] when it is empty, too long or has other characters.
    pub fn new(name: &'a str) -> Result<Self, InvalidScope> {
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
        let is_valid = (1..=SCOPE_BYTES_MAX).contains(&name.len()) && name.bytes().all(allowed);
        if is_valid { Ok(Self(name)) } else { Err(InvalidScope) }
    }

    /// Splits a qualified key into its scope and the plain key. Returns `None` for other keys.
    #[must_use]
    pub fn split(key: &'a str) -> Option<(Self, &'a str)> {
        let (name, key) = key.strip_prefix('⟦')?.split_once('⟧')?;
        Some((Self::new(name).ok()?, key))
    }

    #[must_use]
    pub fn name(self) -> &'a str {
        self.0
    }

    /// Returns the qualified form of `key`.
    #[must_use]
    pub fn qualify(self, key: &str) -> String {
        format!("⟦{}⟧{key}", self.0)
    }

    /// Moves a request into this scope by qualifying its key, or its idempotency key if the service has no keys.
    pub fn qualify_request(self, key: Option<&mut String>, idempotency_key: Option<&mut String>) {
        if let Some(text) = key.or(idempotency_key) {
            *text = self.qualify(text);
        }
    }

    /// Returns the [`HEADER`] for an invocation in this scope.
    #[must_use]
    pub fn header(self) -> Header {
        Header { key: HEADER.to_owned(), value: self.0.to_owned() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn qualified_key_splits_at_its_own_scope() {
        let scope = Scope::new("a-1").unwrap();
        assert_eq!(scope.qualify("k"), "⟦a-1⟧k", "stored keys have this form");
        assert_eq!(Scope::split(&scope.qualify("⟦b⟧k")), Some((scope, "⟦b⟧k")));
        for key in ["k", "⟦⟧k", "⟦a b⟧k", "⟦a", &format!("⟦{}⟧k", "a".repeat(SCOPE_BYTES_MAX + 1))] {
            assert_eq!(Scope::split(key), None, "{key}");
        }
    }
}
