//! Read-only SQL over invocations, state and the cluster.
