//! The type codes of frames.

macro_rules! message_types {
    ($($(#[$doc:meta])* $name:ident = $code:literal,)*) => {
        /// The type of a message.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[repr(u16)]
        pub enum MessageType {
            $($(#[$doc])* $name = $code,)*
        }

        impl MessageType {
            /// The type with this code. `None` if no version up to 8 defines it.
            pub const fn from_code(code: u16) -> Option<Self> {
                match code {
                    $($code => Some(Self::$name),)*
                    _ => None,
                }
            }

            /// The name, such as `GetLazyState`.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }

            /// All types in ascending order of their codes.
            pub const ALL: &[Self] = &[$(Self::$name,)*];
        }
    };
}

message_types! {
    /// Server: the first frame.
    Start = 0x0000,
    /// Endpoint, terminal: the handler waits for notifications.
    Suspension = 0x0001,
    /// Endpoint, terminal: the attempt failed.
    Error = 0x0002,
    /// Endpoint, terminal: the handler has completed.
    End = 0x0003,
    /// Server: a command was stored.
    CommandAck = 0x0004,
    /// Endpoint: the result of a run, which is to be stored.
    ProposeRunCompletion = 0x0005,
    /// Endpoint, since 7: a hint about what the handler waits for.
    AwaitingOn = 0x0006,
    /// Server, since 7: the result of a run was stored.
    ProposeRunCompletionAck = 0x0007,
    /// Endpoint, since 8: reads a state value without a journal entry.
    GetStateEphemeral = 0x0200,
    /// Server, since 8: the response to `GetStateEphemeral`.
    GetStateEphemeralNotification = 0x0300,
    /// Entry 0: the input of the handler.
    Input = 0x0400,
    /// The handler's result.
    Output = 0x0401,
    /// Reads a state value.
    GetLazyState = 0x0402,
    /// Sets a state value.
    SetState = 0x0403,
    /// Removes a state value.
    ClearState = 0x0404,
    /// Removes all state of the key.
    ClearAllState = 0x0405,
    /// Reads the keys of the state.
    GetLazyStateKeys = 0x0406,
    /// Records the read of a state value that was sent with Start.
    GetEagerState = 0x0407,
    /// Records the read of state keys that were sent with Start.
    GetEagerStateKeys = 0x0408,
    /// Waits for a promise.
    GetPromise = 0x0409,
    /// Reads a promise without waiting.
    PeekPromise = 0x040A,
    /// Completes a promise.
    CompletePromise = 0x040B,
    /// Waits until a point in time.
    Sleep = 0x040C,
    /// Calls a handler and waits for its result.
    Call = 0x040D,
    /// Calls a handler, immediately or later, without waiting for the result.
    OneWayCall = 0x040E,
    /// Sends a signal to an invocation.
    SendSignal = 0x0410,
    /// Marks the position of a side effect.
    Run = 0x0411,
    /// Waits for the result of another invocation.
    AttachInvocation = 0x0412,
    /// Reads the result of another invocation without waiting.
    GetInvocationOutput = 0x0413,
    /// Completes an awakeable.
    CompleteAwakeable = 0x0414,
    /// Completes `GetLazyState`.
    GetLazyStateCompletion = 0x8002,
    /// Completes `GetLazyStateKeys`.
    GetLazyStateKeysCompletion = 0x8006,
    /// Completes `GetPromise`.
    GetPromiseCompletion = 0x8009,
    /// Completes `PeekPromise`.
    PeekPromiseCompletion = 0x800A,
    /// Completes `CompletePromise`.
    CompletePromiseCompletion = 0x800B,
    /// Completes `Sleep`.
    SleepCompletion = 0x800C,
    /// Completes `Call` with the callee's result.
    CallCompletion = 0x800D,
    /// Completes `Call` and `OneWayCall` with the callee's id.
    CallInvocationIdCompletion = 0x800E,
    /// The stored result of a run.
    RunCompletion = 0x8011,
    /// Completes `AttachInvocation`.
    AttachInvocationCompletion = 0x8012,
    /// Completes `GetInvocationOutput`.
    GetInvocationOutputCompletion = 0x8013,
    /// A signal was received.
    Signal = 0xFBFF,
}

/// The class of a type code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum MessageClass {
    /// Controls the stream. Not stored.
    Control,
    /// An action of the handler. A journal entry.
    Command,
    /// A result or signal for the handler. A journal entry.
    Notification,
    /// Reserved for custom commands.
    CustomCommand,
}

impl MessageClass {
    /// The class of a code, even if the code is unknown.
    pub const fn of(code: u16) -> Self {
        match code {
            0x0000..=0x03FF => Self::Control,
            0x0400..=0x7FFF => Self::Command,
            0x8000..=0xFBFF => Self::Notification,
            0xFC00.. => Self::CustomCommand,
        }
    }
}

impl MessageType {
    /// The code on the wire.
    pub const fn code(self) -> u16 {
        self as u16
    }

    /// Whether it is a control message, a command or a notification.
    pub const fn class(self) -> MessageClass {
        MessageClass::of(self.code())
    }
}

impl From<MessageType> for u16 {
    fn from(ty: MessageType) -> Self {
        ty.code()
    }
}

impl std::fmt::Display for MessageType {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_ascending_and_convert_back() {
        for ty in MessageType::ALL {
            assert_eq!(MessageType::from_code(ty.code()), Some(*ty));
        }
        assert!(MessageType::ALL.is_sorted());
        assert_eq!(MessageType::ALL.len(), 42);
        assert_eq!(MessageType::from_code(0x040F), None);
        assert_eq!(MessageType::from_code(0x0201), None);
    }

    #[test]
    fn classes_follow_the_ranges() {
        assert_eq!(MessageType::End.class(), MessageClass::Control);
        assert_eq!(MessageType::Input.class(), MessageClass::Command);
        assert_eq!(MessageType::Signal.class(), MessageClass::Notification);
        assert_eq!(MessageClass::of(0xFC00), MessageClass::CustomCommand);
    }
}
