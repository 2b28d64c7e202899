//! Compares what status and the commands of `abidectl` promise with what the cluster does.
//!
//! A random `operator` takes steps at any time, also while nodes are down and replicas move. Each step tests a promise:
//!
//! | module | promise |
//! | --- | --- |
//! | `commands` | A refused command has changed nothing, and an accepted one has stopped nothing. |
//! | `tolerance` | The cluster survives the failures that status allows, and the lost disks that `--wait` allows. |
//! | `advice` | A command that a problem advises is accepted, and ends the problem. |
//! | `moves` | The failure of a node that receives a replica stops nothing. |
//!
//! Start at [`scenario::run`].

mod advice;
mod commands;
mod moves;
mod operator;
pub mod scenario;
mod tolerance;
