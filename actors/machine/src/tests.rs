//! Properties of the machine as a whole.

mod arbitrary;
mod chunks;
mod edges;
mod erasure_gaps;
mod erasures;
mod formats;
mod incarnations;
mod network;
mod older;
mod quotas;
mod repeat;
mod scans;
mod takeover;
mod total;
mod workflow;
