//! Losses of disks beyond what a cluster tolerates. The cluster must serve again after `abidectl recover`, with each call
//! that the best remaining copy had.
//!
//! In the `scenario`, any nodes lose their disks under load. The `operator` runs the steps of the real command, and
//! `remains` reads the other disks without the code that plans. Start at [`run`].

mod operator;
mod remains;
mod scenario;

pub use scenario::run;
