//! What operators see of a partition: its `status`, its `metrics`, and the records of its log in words (`describe`).

pub mod describe;
pub(crate) mod metrics;
pub(crate) mod status;
