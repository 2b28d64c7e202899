//! Decides which effects of an attempt can wait for the record of a later one.

use abide_service_protocol::MessageType;
use abide_state_machine::proto::{AttemptEffect, attempt_effect::Kind};

/// The commands of a handler that only add an entry to the journal. An output is among them, because it takes effect
/// only with the end that follows it.
///
/// Changes of state are not among them: a handler that sets its status before a step expects other handlers to see it.
const LAZY_COMMANDS: [MessageType; 4] =
    [MessageType::Run, MessageType::GetEagerState, MessageType::GetEagerStateKeys, MessageType::Output];

/// Whether neither the handler nor anything else waits for the commit of an effect.
pub(super) fn is_lazy(effect: &AttemptEffect) -> bool {
    match &effect.kind {
        Some(Kind::Pinned(_)) => true,
        Some(Kind::Command(entry)) => {
            let is_entry = |ty: &MessageType| u32::from(ty.code()) == entry.ty;
            !effect.ack && LAZY_COMMANDS.iter().any(is_entry)
        }
        _ => false,
    }
}
