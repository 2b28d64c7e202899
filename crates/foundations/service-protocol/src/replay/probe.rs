//! The requests of a replay, and what their responses mean. Start at [`Recording::probes`].

use bytes::{Bytes, BytesMut};

use super::header_order;
use super::recording::Recording;
use crate::invocation_code::{JOURNAL_MISMATCH, PROTOCOL_VIOLATION};
use crate::{Command, Frame, FrameDecoder, MessageClass, MessageType, RawEntry, decode_control, frame, proto};

/// The header that marks the requests of a replay, with the value `true`.
pub const HEADER: &str = "x-abide-replay";
/// The limit for a message of the endpoint, as in an attempt. The error about a mismatch quotes both values.
const MESSAGE_BYTES_MAX: usize = 32 << 20;
/// The part of an error's text that is kept.
const TEXT_CHARACTERS_MAX: usize = 1000;

/// The result of a replay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The handler has repeated all recorded commands.
    Compatible,
    /// The handler has repeated all steps, and returns another result.
    OtherResult(Difference),
    /// The handler has repeated all recorded commands, and has then failed with this code and the beginning of this
    /// message.
    FailsAfterwards(u32, String),
    /// The handler has done something else.
    Incompatible(Difference),
    /// The journal was not sent, because the handler does not replay.
    Unchecked,
    /// The replay has failed for this reason.
    Unknown(String),
    /// The SDK has passed the barrier and sent this message, so it may have executed a step. Stop all replays.
    Escaped(&'static str),
}

/// The first step that differs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// The index of the recorded command in the journal.
    pub step: u32,
    /// The recorded command, such as `Run 'charge'`.
    pub recorded: String,
    /// A sentence about the step.
    pub reason: String,
    /// The error of the SDK, if it has sent one about the recorded command.
    pub message: String,
}

/// One request of a replay.
#[derive(Debug)]
pub struct Probe<'a> {
    recording: &'a Recording,
    /// Whether the barrier replaces the last command. Otherwise it follows the journal.
    replaces_last: bool,
    /// The recorded commands.
    commands: Vec<&'a RawEntry>,
    decoder: FrameDecoder,
}

impl Recording {
    /// The requests to send, in order, until one is not [`Verdict::Compatible`].
    ///
    /// A legitimate wait after the last command and a new wait before it cause the same error. The first request
    /// therefore shows that the handler reaches that command, and the second that its arguments are the same.
    pub fn probes(&self) -> Vec<Probe<'_>> {
        let commands: Vec<_> = self.journal.iter().filter(|entry| entry.is_command()).collect();
        let kinds: &[bool] = match commands[..] {
            [] | [_] => &[],
            [.., last] if last.ty == MessageType::Output.code() => &[false],
            _ => &[true, false],
        };
        let probe = |replaces_last: &bool| Probe {
            recording: self,
            replaces_last: *replaces_last,
            commands: commands.clone(),
            decoder: FrameDecoder::new(MESSAGE_BYTES_MAX),
        };
        kinds.iter().map(probe).collect()
    }

    /// The step that differs, by the error with which a real attempt has ended. `None` if the error names no such step.
    pub fn difference_in(&self, error: &proto::Error) -> Option<Difference> {
        match self.probes().pop()?.on_error(error) {
            Verdict::Incompatible(difference) | Verdict::OtherResult(difference) => Some(difference),
            _ => None,
        }
    }
}

impl Probe<'_> {
    /// The whole body of the request.
    pub fn body(&self) -> Bytes {
        let barrier = RawEntry { ty: MessageType::Input.code(), payload: Bytes::new() };
        let mut entries: Vec<_> = self.recording.journal.iter().collect();
        match entries.iter_mut().rfind(|entry| entry.is_command()) {
            Some(last) if self.replaces_last => *last = &barrier,
            _ => entries.push(&barrier),
        }
        let mut body = BytesMut::new();
        frame::put_message(MessageType::Start, &self.recording.start(entries.len()), &mut body);
        for entry in entries {
            frame::put_entry(entry, &mut body);
        }
        body.freeze()
    }

    /// Reads the next piece of the response; `None` is its end. Returns the verdict as soon as it is known.
    pub fn read(&mut self, piece: Option<Bytes>) -> Option<Verdict> {
        let Some(piece) = piece else {
            return Some(Verdict::Unknown("the response ended without a result".to_owned()));
        };
        self.decoder.push(piece);
        loop {
            match self.decoder.next_frame() {
                Ok(frame) => {
                    if let Some(verdict) = self.on_frame(&frame?) {
                        return Some(verdict);
                    }
                }
                Err(error) => return Some(Verdict::Unknown(error.to_string())),
            }
        }
    }

    fn on_frame(&self, frame: &Frame) -> Option<Verdict> {
        let ty = MessageType::from_code(frame.ty);
        let name = ty.map_or("an unknown message", MessageType::name);
        Some(match ty {
            Some(MessageType::AwaitingOn) => return None,
            Some(MessageType::Error) => match decode_control(frame) {
                Ok(error) => self.on_error(&error),
                Err(reason) => Verdict::Unknown(format!("cannot decode the error of the SDK: {reason}")),
            },
            Some(MessageType::Suspension) if self.must_reach_last() => self.waits_before(self.last(), ""),
            Some(MessageType::Suspension) => Verdict::Compatible,
            Some(MessageType::End) if self.has_output() => Verdict::Compatible,
            Some(MessageType::ProposeRunCompletion) => Verdict::Escaped(name),
            _ if MessageClass::of(frame.ty) == MessageClass::Command => Verdict::Escaped(name),
            _ => Verdict::Unknown(format!("the SDK sent {name}")),
        })
    }

    /// The verdict never depends on the text of an error: SDKs name the two sides in different orders.
    fn on_error(&self, error: &proto::Error) -> Verdict {
        let text: String = error.message.chars().take(TEXT_CHARACTERS_MAX).collect();
        if error.code == u32::from(PROTOCOL_VIOLATION) && self.has_output() {
            return Verdict::Compatible;
        }
        if error.code != u32::from(JOURNAL_MISMATCH) {
            if self.must_reach_last() || error.code == u32::from(PROTOCOL_VIOLATION) {
                return Verdict::Unknown(failed(error.code, &text));
            }
            return Verdict::FailsAfterwards(error.code, text);
        }
        let last = self.last();
        let ty = error.related_command_type.and_then(|ty| MessageType::from_code(ty.try_into().ok()?));
        let name = error.related_command_name.as_deref().unwrap_or_default();
        let step = match error.related_command_index {
            Some(step) if step <= last => step,
            _ if self.must_reach_last() => return self.waits_before(last, &text),
            _ => return Verdict::Compatible,
        };
        let recorded = self.commands[step as usize];
        let is_same = ty.map(lazy) == recorded.message_type().map(lazy) && name == recorded.command_name();
        let is_expected = if self.replaces_last {
            step == last
        } else {
            // An SDK reports a wait for a run without a result at that run, also if further commands follow it.
            ty == Some(MessageType::Run) && !self.has_output()
        };
        let reason = match ty {
            _ if is_same && is_expected => return Verdict::Compatible,
            Some(MessageType::Output) if is_same => {
                let reason = "the handler returns another result".to_owned();
                return Verdict::OtherResult(self.difference(step, reason, &text));
            }
            _ if is_same && header_order::is_only_difference(&error.message) => {
                "the handler passes the same headers in another order; sort them, in Java with a TreeMap".to_owned()
            }
            _ if is_same => "the handler has other arguments here, or waits after it for something else".to_owned(),
            Some(ty) => format!("the handler has {} here", title(ty, name)),
            None => "the handler has another step here".to_owned(),
        };
        // The SDK has then compared the handler's step with the barrier, of which the user knows nothing.
        let is_about_barrier = self.replaces_last && step == last;
        Verdict::Incompatible(self.difference(step, reason, if is_about_barrier { "" } else { &text }))
    }

    fn last(&self) -> u32 {
        u32::try_from(self.commands.len() - 1).unwrap_or(u32::MAX)
    }

    fn has_output(&self) -> bool {
        self.commands.last().is_some_and(|last| last.ty == MessageType::Output.code())
    }

    /// Whether no wait is legitimate.
    fn must_reach_last(&self) -> bool {
        self.replaces_last || self.has_output()
    }

    fn waits_before(&self, step: u32, message: &str) -> Verdict {
        let reason = "the handler waits for something else before it gets here".to_owned();
        Verdict::Incompatible(self.difference(step, reason, message))
    }

    fn difference(&self, step: u32, reason: String, message: &str) -> Difference {
        let entry = self.commands[step as usize];
        let name = match Command::decode(entry) {
            Ok(Command::Call(call)) => format!("{}/{}", call.service, call.handler),
            Ok(Command::OneWayCall(call)) => format!("{}/{}", call.service, call.handler),
            _ => entry.command_name(),
        };
        let mut indexes = (0..).zip(&self.recording.journal).filter(|(_, entry)| entry.is_command());
        Difference {
            step: indexes.nth(step as usize).map_or(0, |(index, _)| index),
            recorded: entry.message_type().map_or(name.clone(), |ty| title(ty, &name)),
            reason,
            message: message.to_owned(),
        }
    }
}

/// Describes an error of the handler.
pub fn failed(code: u32, message: &str) -> String {
    format!("the handler failed: [{code}] {message}")
}

/// A replay sends no state, so that the SDK may report a lazy read where an eager one is recorded.
fn lazy(ty: MessageType) -> MessageType {
    match ty {
        MessageType::GetEagerState => MessageType::GetLazyState,
        MessageType::GetEagerStateKeys => MessageType::GetLazyStateKeys,
        ty => ty,
    }
}

fn title(ty: MessageType, name: &str) -> String {
    match name {
        "" => ty.name().to_owned(),
        _ => format!("{ty} '{name}'"),
    }
}

impl std::fmt::Display for Difference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "step {} is {}, but {}", self.step, self.recorded, self.reason)
    }
}
