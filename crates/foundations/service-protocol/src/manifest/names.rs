//! Validates the names of services and handlers.

/// Each invocation stores both names.
const NAME_BYTES_MAX: usize = 1024;

/// Whether the name of a service is valid: `^([a-zA-Z]|_[a-zA-Z0-9])[a-zA-Z0-9._-]*$`.
pub fn is_service_name(name: &str) -> bool {
    is_name(name, |byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-'))
}

/// Whether the name of a handler is valid: `^([a-zA-Z]|_[a-zA-Z0-9])[a-zA-Z0-9_]*$`.
pub fn is_handler_name(name: &str) -> bool {
    is_name(name, |byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

fn is_name(name: &str, follows: fn(u8) -> bool) -> bool {
    match name.as_bytes() {
        _ if name.len() > NAME_BYTES_MAX => false,
        [b'_', second, rest @ ..] => second.is_ascii_alphanumeric() && rest.iter().all(|byte| follows(*byte)),
        [first, rest @ ..] => first.is_ascii_alphabetic() && rest.iter().all(|byte| follows(*byte)),
        [] => false,
    }
}
