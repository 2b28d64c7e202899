//! The state of objects and workflows, which outlives their invocations.
//!
//! | module | subject |
//! | --- | --- |
//! | `objects` | reading and changing a state, its size limit and its expiry; start here |
//! | `access` | how writes stay apart from the expiry of a workflow |
//! | `rows` | how the entries of a state are stored |
//! | `mutations` | changes by operators |
//! | `promises` | the promises of workflows |

pub(crate) mod access;
pub(crate) mod mutations;
pub(crate) mod objects;
pub(crate) mod promises;
pub(crate) mod rows;
