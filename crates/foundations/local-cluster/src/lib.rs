//! Lets `abide` and `abidectl` find the cluster that `cluster.sh` or `abide dev` has started on this machine.
//!
//! Such a cluster can have any ports, and any of its nodes can be dead. It therefore lists its nodes in a file in
//! `~/.local/state/abide/clusters`, and the tools read those files when they have no address. Start at [`find`].

mod cluster;
mod search;

pub use cluster::{Announcement, LocalCluster, LocalNode};
pub use search::{find, find_at};
