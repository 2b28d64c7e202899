//! Losses beyond what a cluster tolerates. The cluster must serve again after `abidectl recover`, with each call that
//! the best remaining copy had.
//!
//! The seed chooses a `day`. In the `scenario`, nodes lose their disks, go back to old `copies`, or are `absent` until
//! after the recovery. They can get new `addresses`, and a `schedule` can create backups. The `operator` runs the steps
//! of the real command, and does what the plan recommends. `remains` reads the disks and `archive` the backups, both
//! without the code that plans, and the `verdict` compares them with the result. Start at [`run`].

mod absent;
mod addresses;
mod archive;
mod copies;
mod day;
mod operator;
mod remains;
mod scenario;
mod schedule;
mod verdict;

pub use scenario::run;
