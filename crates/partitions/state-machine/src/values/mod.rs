//! Large values, which are stored once although many rows refer to them. See `docs/internals/large-values.md`.
//!
//! | module | subject |
//! | --- | --- |
//! | `references` | how references to a value are counted, and how unused pieces are deleted; start here |
//! | `pieces` | how the pieces of a value are named and read |
//! | `sharing` | how a leader splits a value before it proposes it |
//! | `outcomes`, `outcome_rows` | the results of invocations and promises, which can be large values |

pub(crate) mod outcome_rows;
pub(crate) mod outcomes;
pub(crate) mod pieces;
pub(crate) mod references;
pub(crate) mod sharing;
