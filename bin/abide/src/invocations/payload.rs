//! The value or the failure in a journal entry. Start at [`Payload::read`].

use abide_service_protocol::{Command, MessageType, Notification, NotificationResult, Outcome, RawEntry};
use abide_terminal::size;

/// What an entry contains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Payload {
    /// A value in UTF-8, or the code and the message of a failure.
    Text(String),
    /// A value of this size that is not a text.
    Binary(u64),
    /// An entry of this size that was not downloaded.
    Large(u64),
}

impl Payload {
    /// Reads the columns `entry_type`, `raw` and `raw_length` of `sys_journal`. `None` if the entry has nothing to
    /// show.
    pub(super) fn read(entry_type: &str, raw: Option<&str>, length: u64) -> Option<Self> {
        let ty = match entry_type.split_once(": ")? {
            ("Command", "Input") => MessageType::Input,
            ("Command", "Output") => MessageType::Output,
            ("Command", "SetState") => MessageType::SetState,
            ("Command", "GetEagerState") => MessageType::GetEagerState,
            ("Command", "OneWayCall") => MessageType::OneWayCall,
            ("Notification", "Signal") => MessageType::Signal,
            // All completions have the same fields.
            ("Notification", _) => MessageType::RunCompletion,
            _ => return None,
        };
        let Some(digits) = raw else {
            return Some(Self::Large(length));
        };
        let bytes = hex::decode(digits).ok()?;
        let entry = RawEntry { ty: ty.code(), payload: bytes.into() };
        let result = Notification::decode(&entry).map(|notification| notification.result);
        if let (Ok(NotificationResult::Failure(failure)), _) | (_, Ok(Command::Output(Outcome::Failure(failure)))) =
            (result, Command::decode(&entry))
        {
            return Some(Self::Text(failure.to_string()));
        }
        let value = entry.input_payload().or_else(|| entry.output_payload());
        let value = value.filter(|value| !value.is_empty())?;
        Some(match str::from_utf8(&value) {
            Ok(text) => Self::Text(text.to_owned()),
            Err(_) => Self::Binary(value.len() as u64),
        })
    }

    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            Self::Binary(_) | Self::Large(_) => None,
        }
    }

    /// One line with about `length` characters at most.
    pub(super) fn line(&self, length: usize) -> String {
        match self {
            Self::Text(text) => {
                let line = text.lines().map(str::trim).collect::<Vec<_>>().join(" ");
                match line.char_indices().nth(length) {
                    Some((end, _)) => format!("{}… ({})", &line[..end], size(text.len() as u64)),
                    None => line,
                }
            }
            Self::Binary(bytes) => format!("({}, not a text)", size(*bytes)),
            Self::Large(bytes) => format!("({})", size(*bytes)),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_service_protocol::Failure;

    use super::*;

    fn line(entry_type: &str, entry: &RawEntry) -> Option<String> {
        Payload::read(entry_type, Some(&hex::encode(&entry.payload)), 0).map(|payload| payload.line(12))
    }

    #[test]
    fn values_and_failures_fit_on_a_line() {
        let input = |value: &'static [u8]| line("Command: Input", &RawEntry::input(Vec::new(), value.into()));
        assert_eq!(input(b"{\n  \"a\": 1\n}").unwrap(), r#"{ "a": 1 }"#);
        assert_eq!(input(b"0123456789abc").unwrap(), "0123456789ab… (13 B)");
        assert_eq!(input(b"\xff\xfe").unwrap(), "(2 B, not a text)");
        assert_eq!(input(b""), None);
        let failed = Notification::call(1, Outcome::Failure(Failure::new(402, "no")));
        let failed = line("Notification: Call", &failed.into_entry());
        assert_eq!(failed.unwrap(), "[402] no");
        let slept = Notification::slept(1).into_entry();
        assert_eq!(line("Notification: Sleep", &slept), None);
        let large = Payload::read("Notification: Run", None, 5000);
        assert_eq!(large, Some(Payload::Large(5000)));
    }
}
