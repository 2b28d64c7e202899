//! A cluster in three zones that grows, restarts and loses nodes under load. Start at [`run`].
//!
//! `scenario` has the order of the phases, which share one `loaded` cluster. `messages` counts what a call costs, and
//! `losses` what a failover costs. `changes` follows the metadata all the time.

mod changes;
mod loaded;
mod losses;
mod messages;
mod scenario;
mod size;

pub use scenario::run;
pub use size::Size;
