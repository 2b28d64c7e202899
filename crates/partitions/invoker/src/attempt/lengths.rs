//! Applies the [limits of the ingress](call_limits) to the calls of a handler.

use abide_service_protocol::{Call, Command, OneWayCall};
use abide_types::call_limits::{self, TooLong};

pub(super) fn check_lengths(command: &Command) -> Result<(), TooLong> {
    let (Command::Call(Call { key, idempotency_key, headers, .. })
    | Command::OneWayCall(OneWayCall { key, idempotency_key, headers, .. })) = command
    else {
        return Ok(());
    };
    call_limits::check_key(key)?;
    call_limits::check_headers(idempotency_key.as_deref(), headers.iter().map(|(name, value)| (name, value)))
}
