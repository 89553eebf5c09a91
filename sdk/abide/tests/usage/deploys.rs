//! Deploys in a test world.
