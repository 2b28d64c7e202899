//! What operators see of a partition: its `status`, its `metrics`, and descriptions of the records in its log
//! (`describe`).

pub mod describe;
pub(crate) mod metrics;
pub(crate) mod refusals;
pub(crate) mod status;
