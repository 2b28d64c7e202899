//! Decides which invocations an operation changes, how, and in what order. Start at [`Planner`].
//!
//! People think of one order where Abide stores a *tree*: an invocation with the callees whose results it awaits. A
//! failure usually travels up that tree, so restarting each failed invocation by itself would do the work twice.
//!
//! | module | job |
//! | --- | --- |
//! | `gather`, `steps`, `reads`, `newer`, `replay` | collect the facts about a tree |
//! | `rules` | a pure function from those facts to the restarts of a repair, and its doubts |
//! | `choices` | what a person can do about those doubts, the safest first |
//! | `repair`, `execute` | show that plan, and carry it out |
//! | `restart` | what a restart from the beginning or from a chosen step needs and repeats |
//! | `order` | the order of cancellations and kills |
//!
//! The planner keeps nothing between requests. It derives each decision from the rows and journals, so an interrupted
//! operation can be planned again.

mod choices;
mod execute;
mod gather;
mod member;
mod newer;
mod obstacle;
mod order;
mod page;
mod planner;
mod reads;
mod repair;
mod replay;
mod restart;
mod rules;
mod steps;
#[cfg(test)]
mod tests;
mod turns;

pub use self::choices::Choice;
pub use self::execute::Repaired;
pub use self::obstacle::{NoPlan, Obstacle, Reason, Terms};
pub use self::page::{LeftOut, Page};
pub use self::planner::{IsMatch, Planner};
pub use self::replay::{ReadRecording, Replay, Replayer, UnreadRecording};
