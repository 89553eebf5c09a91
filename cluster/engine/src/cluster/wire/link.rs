//! A node's report about its links.

use prost::Message;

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
    #[prost(bool, tag = "4")]
    pub is_flapping: bool,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct LinkStatus {
    #[prost(uint32, tag = "1")]
    pub node: u32,
    /// The latest [`LinkReport::sent_us`] of that node, plus the time since its arrival.
    #[prost(uint64, optional, tag = "2")]
    pub echo_us: Option<u64>,
    #[prost(uint64, optional, tag = "3")]
    pub round_trip_us: Option<u64>,
}
