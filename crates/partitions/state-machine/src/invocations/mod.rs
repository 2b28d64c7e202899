//! An invocation from its creation to its completion, and what operators can do to it. Start at `lifecycle`.
//!
//! | module | subject |
//! | --- | --- |
//! | `lifecycle` | how an invocation is created, started and completed |
//! | `locks`, `timers` | how it waits for its key, or for a time |
//! | `waiters` | what waits for its result |
//! | `retention` | until when it is kept after its completion |
//! | `identity` | the random seed and the tag that distinguish two runs with the same id |
//! | `code_version` | the version of its service's code with which it began |
//! | `decoded`, `running` | the cache of the rows of running invocations |
//! | `names` | the index by idempotency keys and labels |
//! | `failures` | the index of the invocations that have failed |
//! | `brief` | what scans read of a row |
//! | `ended`, `resting`, `reports` | what leaders count and rank invocations by, and how they learn of changes |
//! | `backlog`, `lane` | invocations that wait on disk, because the leader has no room for them |
//! | `retries`, `events` | failed attempts, pauses and suspensions |
//! | `trouble` | which invocations are stuck or have failed, and why |
//! | `operations`, `cancellation`, `restart` | the commands of operators |
//! | `import` | results and promises from another server |
//! | `repeats` | how a command that a client has sent twice takes effect once |
//! | `awakeables` | how the answers to awakeables reach the restarts of an invocation |
//! | `trace` | the trace context of an invocation |

pub(crate) mod awakeables;
pub(crate) mod backlog;
pub(crate) mod brief;
pub(crate) mod cancellation;
pub(crate) mod code_version;
mod continuation;
pub(crate) mod decoded;
pub(crate) mod ended;
pub(crate) mod events;
pub(crate) mod failures;
pub(crate) mod identity;
mod import;
pub(crate) mod lane;
pub(crate) mod lifecycle;
pub(crate) mod locks;
pub(crate) mod names;
pub(crate) mod operations;
pub(crate) mod repeats;
pub(crate) mod reported;
mod reports;
pub(crate) mod restart;
pub(crate) mod resting;
pub(crate) mod retention;
pub(crate) mod retries;
mod running;
mod timers;
pub(crate) mod trace;
pub(crate) mod trouble;
mod waiters;
