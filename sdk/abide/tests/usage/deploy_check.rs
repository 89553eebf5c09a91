//! The check before a deploy.
