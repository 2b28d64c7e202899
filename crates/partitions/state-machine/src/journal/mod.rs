//! The journal of an invocation: the commands that its handler has sent, and the notifications that answer them.
//!
//! | module | subject |
//! | --- | --- |
//! | `commands` | the effect of each command of a handler; start here |
//! | `notifications` | how a notification reaches a running handler, or resumes a suspended one |
//! | `waits`, `notification_index` | whether a suspended handler has received what it awaits |
//! | `rows`, `reads` | how entries are stored and read |

pub(crate) mod commands;
pub(crate) mod notification_index;
pub(crate) mod notifications;
pub(crate) mod reads;
pub(crate) mod rows;
pub(crate) mod waits;
