//! Answers the questions of operators from the rows of partitions, without the tasks of their leaders.
//!
//! | question | module |
//! | --- | --- |
//! | Which invocations have this name or status? | [`search`] |
//! | Which are stuck or have failed, and for what cause? | [`incidents`] |
//! | Which need a deployment? | [`dependents`] |
//! | Which remain on a release that was rolled back? | [`stranded`] |
//! | What has an invocation done, and what is open? | [`inspect`] |
//! | What does it wait for? | [`explain`] |
//! | Which wait for a result that a recovery has lost? | [`lost_calls`] |
//! | Which should an operation change, how, and in what order? | [`plan`] |

pub mod dependents;
pub mod explain;
pub mod incidents;
pub mod inspect;
pub mod lost_calls;
pub mod mismatch;
mod outline;
pub mod plan;
pub mod search;
pub mod stranded;
