//! Decides which invocations an operation changes, how, and in what order. Start at [`Planner`].
//!
//! People think of one order where Abide stores a *tree*: an invocation with the callees whose results it awaits. A
//! failure usually travels up that tree, so restarting each failed invocation by itself would do the work twice.
//!
//! | module | job |
//! | --- | --- |
//! | `gather`, `steps`, `finished`, `reads`, `newer`, `sent`, `replay` | collect the facts about a tree |
//! | `rules` | a pure function from those facts to the restarts of a repair, and its doubts |
//! | `names`, `shape`, `question`, `choices` | one question for all trees with the same doubts and steps, and its answers |
//! | `repair`, `execute`, `answer` | show that plan, and carry out the plan or an answer |
//! | `abandoned` | the calls that their callers no longer wait for |
//! | `restart` | what a restart from the beginning or from a chosen step needs and repeats |
//! | `order` | the order of cancellations and kills |
//!
//! The planner keeps nothing between requests. It derives each decision from the rows and journals, so an interrupted
//! operation can be planned again.

mod abandoned;
mod answer;
mod choices;
mod execute;
mod finished;
mod gather;
mod member;
mod names;
mod newer;
mod obstacle;
mod order;
mod page;
mod planner;
mod question;
mod reads;
mod repair;
mod replay;
mod restart;
mod rules;
mod sent;
mod shape;
mod split;
mod steps;
#[cfg(test)]
mod tests;
mod turns;

pub use self::answer::{Answered, Decision};
pub use self::choices::Choice;
pub use self::execute::Repaired;
pub use self::finished::StepCount;
pub use self::obstacle::{NoPlan, Obstacle, Reason, Terms};
pub use self::page::{LeftOut, Page};
pub use self::planner::{IsMatch, Planner};
pub use self::question::{Answer, Outcomes, Question, Story};
pub use self::replay::{ReadRecording, Replay, Replayer, UnreadRecording};
pub use self::shape::Shape;
