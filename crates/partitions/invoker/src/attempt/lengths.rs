//! Applies the [limits of the ingress](abide_types::call_limits) to the calls and the keys of a handler.

use abide_service_protocol::{Call, Command, OneWayCall};
use abide_types::call_limits::{TooLong, check_headers, check_key};

/// A state entry with a longer key can still be read and cleared, because earlier releases have stored such keys.
pub(super) fn check_lengths(command: &Command) -> Result<(), TooLong> {
    match command {
        Command::Call(Call { key, idempotency_key, headers, .. })
        | Command::OneWayCall(OneWayCall { key, idempotency_key, headers, .. }) => {
            check_key(key)?;
            check_headers(idempotency_key.as_deref(), headers.iter().map(|(name, value)| (name, value)))
        }
        Command::SetState { key, .. } => check_key(key),
        Command::GetPromise { key, .. } | Command::CompletePromise { key, .. } => check_key(key),
        _ => Ok(()),
    }
}
