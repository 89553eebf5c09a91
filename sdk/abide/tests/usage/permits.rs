//! Permits that meet timeouts, operators and deadlocks.
