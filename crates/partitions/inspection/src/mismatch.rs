//! Names the step at which an attempt has failed with a journal mismatch. Start at [`differing_step`].

use abide_partition_client::{PartitionClient, Stored};
use abide_service_protocol::invocation_code::JOURNAL_MISMATCH;
use abide_service_protocol::proto;
use abide_service_protocol::replay::Difference;

use crate::inspect::{Detail, inspect};

/// Whether the last attempt of an invocation has failed with a journal mismatch.
pub fn has_mismatch(stored: &Stored) -> bool {
    stored.info.last_failure.as_ref().is_some_and(|(code, ..)| *code == JOURNAL_MISMATCH)
}

/// Compares the command that the SDK has reported with the journal, and calls no service. `None` if the SDK has named no
/// command, or the journal cannot be read.
pub async fn differing_step(client: &PartitionClient, stored: &Stored) -> Option<Difference> {
    let failure = stored.attempt.failure.as_ref().or(stored.row.last_failure.as_deref())?;
    let related = failure.related_command.as_ref()?;
    let cause = failure.failure.as_ref()?;
    let error = proto::Error {
        code: cause.code,
        message: cause.message.clone(),
        related_command_index: related.index,
        related_command_name: Some(related.name.clone()),
        related_command_type: related.ty,
        ..proto::Error::default()
    };
    let inspected = inspect(client, stored.info.id, Detail::Entries).await.ok()??;
    inspected.recording().ok()?.difference_in(&error)
}
