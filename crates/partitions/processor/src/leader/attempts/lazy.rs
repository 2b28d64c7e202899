//! Decides which effects of an attempt can wait for the record of a later one.

use abide_service_protocol::MessageType;
use abide_state_machine::proto::{AttemptEffect, attempt_effect::Kind};

use crate::leader::proposals::Laziness;

/// The commands of a handler that only add an entry to the journal. An output is among them, because it takes effect
/// only with the end that follows it.
const JOURNAL_ONLY: [MessageType; 4] =
    [MessageType::Run, MessageType::GetEagerState, MessageType::GetEagerStateKeys, MessageType::Output];
/// A handler that sets its status before a step expects other handlers to see it. But most changes of state directly
/// precede the end, which would have to wait behind their sync.
const STATE_CHANGES: [MessageType; 3] = [MessageType::SetState, MessageType::ClearState, MessageType::ClearAllState];

/// How long an effect can wait for another command.
pub(super) fn laziness(effect: &AttemptEffect, has_request_ended: bool) -> Laziness {
    let has = |types: &[MessageType], code| types.iter().any(|ty| u32::from(ty.code()) == code);
    match &effect.kind {
        Some(Kind::Pinned(_)) => Laziness::Long,
        Some(Kind::Command(entry)) if !effect.ack && has(&JOURNAL_ONLY, entry.ty) => Laziness::Long,
        Some(Kind::Command(entry)) if !effect.ack && has(&STATE_CHANGES, entry.ty) => Laziness::Brief,
        // The handler cannot receive the result, so its suspension usually follows at once.
        Some(Kind::RunProposal(_)) if has_request_ended => Laziness::Brief,
        _ => Laziness::None,
    }
}
