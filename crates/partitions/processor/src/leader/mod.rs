//! The leader of a partition: one loop that proposes commands, applies committed records and acts on them.
//!
//! One task owns everything here. Nothing is answered, started or sent before the record that causes it is committed
//! and applied. Start at [`Leader::run`] in `event_loop`.
//!
//! | module | responsibility |
//! | --- | --- |
//! | `event_loop` | takes in events, applies committed records, does what is due, and appends the new commands |
//! | `proposals` | commands on their way into the log |
//! | `full_disk` | what the leader accepts while the disks of its log are full |
//! | `actions` | carries out what the state machine returns |
//! | `metadata` | follows the partition table, the rules and the version of the state machine |
//! | `parts` | holds the parts below |
//! | `partition`, `rows` | what each part borrows, and reads from the store |
//! | `deadlines` | when each part has work |
//! | `hot_spots` | the throughput, and the key or scope that causes most of it |
//! | `invariants` | what holds after each pass of the loop |
//! | `clients` | requests and their answers |
//! | `attempts` | starts the attempts that the scheduler chooses, proposes their effects and retries them |
//! | `time` | timers and schedules |
//! | `messages` | messages between partitions |
//! | `registry` | instances of services |
//! | `streams` | writes and reads of streams |
//! | `maintenance` | snapshots, trimming, backups, and the deletion of what has expired |

mod actions;
mod attempts;
mod clients;
mod deadlines;
mod event_loop;
mod full_disk;
mod hot_spots;
mod invariants;
mod maintenance;
mod messages;
mod metadata;
mod partition;
mod parts;
mod proposals;
mod registry;
mod rows;
mod streams;
#[cfg(test)]
pub(crate) mod tests;
mod time;

pub(crate) use self::event_loop::{Leader, Leadership};
