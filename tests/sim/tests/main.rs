//! Runs the simulator with and without planted bugs.

mod canaries;
mod client_promises;
mod seeds;
