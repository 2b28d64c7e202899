//! What the leader does beside its commands: it takes snapshots, trims the log, takes part in backups and deletes what
//! has expired.
//!
//! Long operations run as `background` tasks, whose outcomes the loop passes to [`Maintenance::on_outcome`]. Start at
//! [`Maintenance`].

mod background;
mod backup;
mod deletion;
mod duties;
mod snapshots;
mod tickets;
mod trim;

pub(super) use self::duties::Maintenance;
