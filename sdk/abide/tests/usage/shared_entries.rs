//! Shared flows that read collections.
