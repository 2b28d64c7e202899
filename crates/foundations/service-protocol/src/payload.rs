//! The payload within a journal entry, without the message around it.
//!
//! An input is what an entry passes on, such as the argument of a call. An output is a result: of a handler, or of a
//! command that a notification completes. Start at [`RawEntry::input_payload`].

use bytes::Bytes;

use crate::{Command, MessageType, Notification, NotificationResult, Outcome, RawEntry, SignalResult, proto};

impl RawEntry {
    /// The argument of a handler or call, a new state value, or the value of a signal or promise.
    pub fn input_payload(&self) -> Option<Bytes> {
        match Command::decode(self).ok()? {
            Command::Input { value, .. }
            | Command::SetState { value, .. }
            | Command::CompletePromise { outcome: Outcome::Value(value), .. }
            | Command::CompleteAwakeable { outcome: Outcome::Value(value), .. }
            | Command::SendSignal { result: SignalResult::Value(value), .. } => Some(value),
            Command::Call(call) => Some(call.parameter),
            Command::OneWayCall(call) => Some(call.parameter),
            _ => None,
        }
    }

    /// The result of a handler, the value of a notification, or a state value that was read without one.
    pub fn output_payload(&self) -> Option<Bytes> {
        match self.message_type()? {
            MessageType::Output => match Command::decode(self).ok()? {
                Command::Output(Outcome::Value(value)) => Some(value),
                _ => None,
            },
            MessageType::GetEagerState => {
                use proto::get_eager_state_command::Result;
                // Checks the bounds of the message before it is decoded.
                Command::decode(self).ok()?;
                let message: proto::GetEagerStateCommand = prost::Message::decode(self.payload.clone()).ok()?;
                match message.result? {
                    Result::Value(value) => Some(value.content),
                    Result::Void(_) => None,
                }
            }
            _ => match Notification::decode(self).ok()?.result {
                NotificationResult::Value(value) => Some(value),
                NotificationResult::InvocationId(id) => Some(id.into()),
                NotificationResult::Void | NotificationResult::Failure(_) | NotificationResult::StateKeys(_) => None,
            },
        }
    }

    /// The id of the notification with the result of this command.
    pub fn result_completion(&self) -> Option<u32> {
        match Command::decode(self).ok()? {
            Command::GetLazyState { completion, .. }
            | Command::GetPromise { completion, .. }
            | Command::PeekPromise { completion, .. }
            | Command::CompletePromise { completion, .. }
            | Command::Run { completion }
            | Command::AttachInvocation { completion, .. }
            | Command::GetInvocationOutput { completion, .. } => Some(completion),
            Command::Call(call) => Some(call.completion),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    fn run(completion: u32) -> RawEntry {
        let message = proto::RunCommand { result_completion_id: completion, ..Default::default() };
        RawEntry { ty: MessageType::Run.code(), payload: message.encode_to_vec().into() }
    }

    #[test]
    fn payloads_come_without_their_messages() {
        let value = Bytes::from_static(b"\xff\0");
        let input = RawEntry::input(vec![("a".to_owned(), "b".to_owned())], value.clone());
        assert_eq!(input.input_payload(), Some(value.clone()));
        assert_eq!(input.output_payload(), None);
        let result = Notification::run(7, Outcome::Value(value.clone())).into_entry();
        assert_eq!(result.output_payload(), Some(value));
        assert_eq!(result.input_payload(), None);
        let slept = Notification::slept(7).into_entry();
        assert_eq!(slept.output_payload(), None);
    }

    #[test]
    fn a_command_names_the_notification_with_its_result() {
        assert_eq!(run(7).result_completion(), Some(7));
        assert_eq!(run(7).output_payload(), None);
        assert_eq!(Notification::slept(7).into_entry().result_completion(), None);
    }
}
