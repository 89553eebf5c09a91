//! Cluster membership: founding, joining, replica placement and requests from peers.
//!
//! Decision 0013 explains replicas and the meta group.
//! `ops/manual/src/operate/clusters.md` has the procedures for operators.
//!
//! # Founding and joining
//!
//! The first node founds the cluster as the only voter of every partition and of meta. A node with an empty folder
//! founds a cluster only if no node that it contacts knows of one ([`join`]). Further nodes start with `--join` and an
//! empty folder. They contact any member and receive a node id and the addresses of the other members. A node that
//! joins at the address of a dead member takes its place ([`replace`]).
//!
//! Nodes exchange addresses several times a second. An address from a node's latest process overrides the meta tables,
//! because meta may need the moved nodes to elect a leader. A node also connects to members that joined while it was
//! away, because one of them may lead meta.
//!
//! # Placement
//!
//! The meta tables hold the wanted placement. On the meta leader, the [`controller`] compares it with the status of all
//! nodes. [`abide_placement`] then picks each group's next step: add a learner, promote it, remove a voter, transfer
//! leadership. The controller sends the step to the group's leader, which checks it against its own log. A lost step is
//! planned again.
//!
//! # Replicas
//!
//! A replica that needs trimmed entries receives the leader's state instead. The rows stream over a separate connection
//! into a new generation of tables, which replaces the old one atomically. The leader keeps the log after that state
//! while the transfer makes progress, so one transfer suffices under any load.
//!
//! Replicas hash all writes to their tables and record the hash every 64 entries. A replica whose hash contradicts a
//! majority of voters stops, saves evidence and is rebuilt, unless the quorum needs it. A replica built from a snapshot
//! and its source count as one witness. This lasts until the copy restarts or applies entries on which all voters
//! agree.
//!
//! # Reads
//!
//! By default the leader answers a read, after a majority confirms its leadership. Reads are always safe to retry. With
//! the `x-abide-read` header, any replica answers:
//!
//! | value | state that the read sees |
//! |---|---|
//! | `linear` | includes an index that a majority confirmed after the read arrived |
//! | `bounded=…` | includes an index that a majority confirmed at most this long ago |
//! | `stale` | the replica's current state |
//!
//! # Starting and stopping
//!
//! A starting node answers peers and operators immediately. Its operating system refuses clients until the node knows
//! each partition's leader and applied index, for at most five seconds. Clients use other nodes meanwhile. A forwarded
//! call carries that index, so a later leader can check that it remembers every result since then.
//!
//! A node transfers its leaderships before it stops. It also transfers them when its disk becomes slow, even while a
//! sync hangs. Replicas with a write in flight pause, but the driver continues (`driver::disk`, decision 0005). The
//! node leads again once its disk has been healthy for a while. A slow follower delays no requests.
//!
//! # Upgrades
//!
//! A newer build writes entries at the level of the previous release ([`abide_model::codec::FLOOR`]) until all nodes offer
//! its own. Older releases cannot connect, so the floor applies even while the cluster's row has a lower level.
//!
//! A leader that lacks a flow's code delegates the attempt to a node that has it. The code runs there, and its commands go
//! through the leader's log (decision 0009). If no node has the code, the flow waits, and operators can see why.

pub mod announce;
pub mod controller;
pub mod fitness;
pub mod join;
pub mod replace;
mod service;
mod wildcard;

pub use service::PeerService;
