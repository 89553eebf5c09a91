//! A node's report about its links to the other nodes.
//!
//! Each node sends a [`LinkReport`] with its status, several times a second. The report lists the nodes that it hears,
//! and echoes their clocks. From these reports, `cluster::links` finds broken links and distant nodes without a
//! separate ping. The nodes need no common clock, because each one compares only times of its own.
//!
//! # Example: a round trip
//!
//! A message between nodes 1 and 2 takes 3 ms in each direction.
//!
//! | clock of node 1 | event |
//! |---|---|
//! | 1,000 ms | Node 1 sends a report whose `sent_us` is 1,000 ms. |
//! | 1,003 ms | Node 2 receives it. |
//! | 1,153 ms | Node 2 sends its own report. It has held the other for 150 ms, so its `echo_us` for node 1 is 1,150 ms. |
//! | 1,156 ms | Node 1 receives that report, and subtracts the echo from its clock. The round trip is 6 ms. |
//!
//! Node 1 publishes the shortest of its recent samples as `round_trip_us`, so every node can compare the distances.
//!
//! # Example: a broken link
//!
//! Nodes 1 and 3 lose their link, but both still reach node 2. Node 3 no longer hears node 1, yet finds it in the
//! `heard` of node 2. It concludes that node 1 runs and that the link is broken. The end with the higher number yields,
//! so node 3 sets `cut_off_from` to 1 and gives up its leaderships. The remaining leaders can all reach each other.

use prost::Message;

/// The sender's view of all its links.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LinkReport {
    /// The time since the start of the sending process, in µs.
    #[prost(uint64, tag = "1")]
    pub sent_us: u64,
    /// The nodes that are alive in the sender's view.
    #[prost(message, repeated, tag = "2")]
    pub heard: Vec<LinkStatus>,
    /// The other end of a broken link, for which the sender gives up its leaders.
    #[prost(uint32, optional, tag = "3")]
    pub cut_off_from: Option<u32>,
    /// Whether the sender has lost most of its peers twice in a short time. The balancer then gives it no leaders.
    #[prost(bool, tag = "4")]
    pub is_flapping: bool,
}

/// The sender's link to one node that it hears.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct LinkStatus {
    #[prost(uint32, tag = "1")]
    pub node: u32,
    /// The latest [`LinkReport::sent_us`] of that node, plus the time since its arrival.
    #[prost(uint64, optional, tag = "2")]
    pub echo_us: Option<u64>,
    /// The shortest recent round trip to that node, in µs. Absent until the first echo arrives.
    #[prost(uint64, optional, tag = "3")]
    pub round_trip_us: Option<u64>,
}
