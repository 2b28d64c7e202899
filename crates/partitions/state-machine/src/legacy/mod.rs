//! Replays the logs of earlier releases by their own rules, and brings their rows up to date. A new partition needs
//! none of this.
//!
//! | module | subject |
//! | --- | --- |
//! | `restrictions` | the commands and fields that an old version ignores |
//! | `cancellation`, `cleanup`, `ids`, `signals` | rules that a later version has replaced |
//! | `backfill`, `indexed` | adds old invocations to the indexes |
//!
//! Smaller differences stand beside today's rules, mostly as blocks that begin with `if !self.has(…)`.

mod backfill;
mod cancellation;
mod cleanup;
pub(crate) mod ids;
pub(crate) mod indexed;
pub(crate) mod restrictions;
mod signals;
