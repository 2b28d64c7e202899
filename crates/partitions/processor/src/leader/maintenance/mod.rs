//! What the leader does beside its commands: it takes snapshots, trims the log, takes part in backups and deletes what
//! has expired.
//!
//! Long operations run as `background` tasks, whose outcomes the loop passes to [`Maintenance::on_outcome`]. Start at
//! [`Maintenance`].

mod background;
mod backup;
mod duties;
mod retention;
mod snapshots;
mod state_expiry;
mod sweep;
mod tickets;
mod trim;

pub(super) use self::duties::Maintenance;
