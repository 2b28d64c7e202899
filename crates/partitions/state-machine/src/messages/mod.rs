//! Messages between invocations, such as calls and their results. Start at `outbox`.

pub(crate) mod outbox;
pub(crate) mod position;
