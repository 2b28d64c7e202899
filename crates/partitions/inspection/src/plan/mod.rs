//! Decides which invocations an operation changes, how, and in what order. Start at [`Planner`].
//!
//! People think of one order where Abide stores a *tree*: an invocation with the callees whose results it awaits. A
//! failure usually travels up that tree, so restarting each failed invocation by itself would do the work twice.
//!
//! | module | decides |
//! | --- | --- |
//! | `repair` | whether a tree can continue from its failed steps, and with which restarts |
//! | `restart` | what a restart from the beginning or from a chosen step needs and repeats |
//! | `order` | the order of cancellations and kills |
//!
//! The planner keeps nothing between requests. It derives each decision from the rows and journals, so an interrupted
//! operation can be planned again.

mod member;
mod order;
mod page;
mod planner;
mod repair;
mod restart;
mod steps;
#[cfg(test)]
mod tests;

pub use self::page::{NoPlan, Obstacle, Page, Reason};
pub use self::planner::{IsMatch, Planner};
pub use self::repair::{Restart, Tree};
