//! The replicated log: real log servers, takeovers, sequencers and readers on simulated disks.
//!
//! Each [`machine`] runs a log server and a [`replica`] of each log. A small [`metadata`] store takes
//! the place of the metadata plane and the controller. [`faults`] disturbs them, and [`history`]
//! checks what they commit. Start at [`scenario::run`]. [`restarts`] has one log server that crashes
//! during every write. [`flaws`] are deliberate defects that a run must detect.

mod acknowledgements;
mod audit;
mod faults;
pub mod flaws;
mod history;
mod machine;
mod metadata;
pub(crate) mod platform;
mod replica;
pub mod restarts;
pub mod scenario;
mod stores;
