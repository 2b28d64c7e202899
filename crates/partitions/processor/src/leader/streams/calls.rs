//! Checks a handler's call to the built-in object for streams, before the call is proposed.
//!
//! The state machine does not know the settings of services, and does not parse JSON. The leader therefore checks the
//! call and puts the verdict into the command, which all replicas follow. Start at [`check_call`].

use abide_partition_client::streams::{APPEND_BYTES_MAX, limits_of, not_enabled};
use abide_schema::Schema;
use abide_service_protocol::{Command, RawEntry};
use abide_state_machine::proto::{Failure, StreamCall, StreamHandler, StreamPath};
use abide_types::Timestamp;
use serde::de::IgnoredAny;

/// What the call in `entry` does, or why it is rejected.
pub(crate) fn check_call(schema: &Schema, entry: &RawEntry) -> StreamCall {
    checked(schema, entry).unwrap_or_else(|(code, message)| StreamCall {
        rejection: Some(Failure { code, message, ..Failure::default() }),
        ..StreamCall::default()
    })
}

fn checked(schema: &Schema, entry: &RawEntry) -> Result<StreamCall, (u32, String)> {
    let (key, handler, parameter, has_options) = match Command::decode(entry) {
        Ok(Command::Call(call)) => {
            (call.key, call.handler, call.parameter, call.idempotency_key.or(call.scope).is_some())
        }
        Ok(Command::OneWayCall(call)) => {
            let has_options = call.idempotency_key.or(call.scope).is_some() || call.invoke_at != Timestamp(0);
            (call.key, call.handler, call.parameter, has_options)
        }
        _ => return Err((400, "invalid call of a stream".to_owned())),
    };
    if has_options {
        let reason = "cannot write to a stream with a delay, a scope or an idempotency key: \
            the call has the scope of its caller, and takes effect once";
        return Err((400, reason.to_owned()));
    }
    let path = StreamPath::parse(None, &key).map_err(|error| (400, error.to_string()))?;
    let settings = schema.service(&path.service).map(|service| service.streams);
    let settings =
        settings.ok().filter(|settings| settings.enabled).ok_or_else(|| (404, not_enabled(&path.service)))?;
    let handler = match handler.as_str() {
        "append" if parameter.len() > APPEND_BYTES_MAX => {
            return Err((413, "cannot append: the message is larger than 4 MiB".to_owned()));
        }
        "append" => {
            let text = std::str::from_utf8(&parameter).unwrap_or_default();
            let json = serde_json::from_str::<IgnoredAny>(text);
            json.map_err(|error| (400, format!("cannot append: the message is not JSON: {error}")))?;
            StreamHandler::AppendMessage
        }
        "close" => StreamHandler::Close,
        "own" => StreamHandler::Own,
        _ => {
            return Err((404, "a stream has only the handlers 'append', 'close' and 'own'".to_owned()));
        }
    };
    Ok(StreamCall { rejection: None, path: Some(path), limits: Some(limits_of(settings)), handler: handler as i32 })
}
