//! The traffic of attempts, which the invoker counts and leaders add up.

/// What attempts have sent to their endpoints.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sent {
    /// The number of requests.
    pub attempts: u32,
    /// The number of replays, which are requests whose journal had more than the input.
    pub replays: u32,
    /// The total size of the request bodies.
    pub bytes: u64,
    /// The size of the state that was sent in Start messages.
    pub state_bytes: u64,
    /// The size of the journals that were sent in replays.
    pub replayed_bytes: u64,
}

impl Sent {
    /// Adds what was sent later.
    pub fn add(&mut self, later: Self) {
        self.attempts += later.attempts;
        self.replays += later.replays;
        self.bytes += later.bytes;
        self.state_bytes += later.state_bytes;
        self.replayed_bytes += later.replayed_bytes;
    }
}
