//! What a transaction remembers for its [reports](super::reports).

use std::collections::BTreeMap;

use abide_types::InvocationId;

use super::resting::Resting;
use crate::action::Trouble;

/// What the leader knows about each invocation that a record has loaded or saved.
#[derive(Default)]
pub(crate) struct Reported {
    pub(super) troubles: BTreeMap<InvocationId, Trouble>,
    pub(super) resting: BTreeMap<InvocationId, Resting>,
}
