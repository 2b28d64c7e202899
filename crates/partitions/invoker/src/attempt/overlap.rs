//! Compares the tail of an orphan with the journal. Start at [`Overlap::judge`].
//!
//! No node knows how much of a tail was committed, and another attempt may have run meanwhile. The state machine appends
//! without a check. This is therefore the one check that keeps a result from entering a journal twice, or as that of
//! another step: a tail counts only as far as its commands equal those of the journal, or continue them.

use std::collections::{BTreeMap, BTreeSet};

use abide_service_protocol::{MessageClass, MessageType, Notification, NotificationId, RawEntry, proto};
use prost::Message as _;

use crate::api::LargeValue;

/// What the journal has, including what was taken from tails.
pub(super) struct Overlap {
    commands: Vec<Stored>,
    /// The completion IDs of the steps with a result.
    results: BTreeSet<u32>,
    /// The index of the tail's next command.
    position: usize,
}

enum Stored {
    /// The attempt whose tail is read has stored it.
    Own,
    Entry(RawEntry, Option<LargeValue>),
}

/// What to do with a frame of a tail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Treat it like a frame of a running attempt.
    Take,
    /// The journal has it, or needs nothing of it.
    Skip,
    /// The handler has suspended. The suspension is dropped, because it could await a result that was lost.
    Suspended,
    /// The rest of the tail does not fit the journal.
    Reject,
}

impl Overlap {
    pub(super) fn with_journal(journal: Vec<RawEntry>, mut large_values: BTreeMap<usize, LargeValue>) -> Self {
        let mut overlap = Self::with_own(0);
        for (index, entry) in journal.into_iter().enumerate() {
            let large_value = large_values.remove(&index);
            if entry.is_command() {
                overlap.commands.push(Stored::Entry(entry, large_value));
            } else if entry.ty == MessageType::RunCompletion.code() {
                let outline = large_value.map(|value| entry.outline(entry.payload.len(), value.size));
                if let Ok(Notification { id: NotificationId::Completion(id), .. }) =
                    Notification::decode(&outline.unwrap_or(entry))
                {
                    overlap.results.insert(id);
                }
            }
        }
        overlap
    }

    /// For an attempt that reads its own tail after this many `commands`. Its session knows its results.
    pub(super) fn with_own(commands: u32) -> Self {
        Self { commands: (0..commands).map(|_| Stored::Own).collect(), results: BTreeSet::new(), position: 0 }
    }

    /// Begins a tail that follows this many commands. Returns `false` if the journal lacks some of them.
    pub(super) fn begin(&mut self, commands: u32) -> bool {
        self.position = commands as usize;
        self.position <= self.commands.len()
    }

    /// Whether the journal has commands that the tail has not reached. At the tail's end, they are of a later attempt.
    pub(super) fn is_behind(&self) -> bool {
        self.position < self.commands.len()
    }

    /// Judges the next frame. Secret headers must be decrypted.
    pub(super) fn judge(&mut self, frame: &RawEntry) -> Verdict {
        match frame.message_type() {
            Some(MessageType::ProposeRunCompletion) => match proto::ProposeRunCompletion::decode(frame.payload.clone())
            {
                Ok(proposal) if self.results.insert(proposal.result_completion_id) => Verdict::Take,
                Ok(_) => Verdict::Skip,
                Err(_) => Verdict::Reject,
            },
            Some(MessageType::AwaitingOn | MessageType::GetStateEphemeral) => Verdict::Skip,
            Some(ty) if ty.class() == MessageClass::Command => self.judge_command(frame),
            _ if self.is_behind() => Verdict::Reject,
            Some(MessageType::Suspension) => Verdict::Suspended,
            Some(MessageType::End | MessageType::Error) => Verdict::Take,
            _ => Verdict::Reject,
        }
    }

    fn judge_command(&mut self, command: &RawEntry) -> Verdict {
        let index = self.position;
        self.position += 1;
        let Some(stored) = self.commands.get_mut(index) else {
            self.commands.push(Stored::Entry(command.clone(), None));
            return Verdict::Take;
        };
        if stored.equals(command) { Verdict::Skip } else { Verdict::Reject }
    }
}

impl Stored {
    fn equals(&mut self, command: &RawEntry) -> bool {
        let Self::Entry(entry, large_value) = self else { return true };
        if let Some(LargeValue { pieces, tail, .. }) = large_value.take() {
            // Without an unreadable piece, the entries differ.
            let pieces = pieces.map_while(Result::ok);
            let parts: Vec<_> = [entry.payload.clone()].into_iter().chain(pieces).chain([tail.payload]).collect();
            entry.payload = parts.concat().into();
        }
        entry == command
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use abide_service_protocol::Outcome;

    use super::*;

    /// A word is a step, and `=1` the result of step 1.
    fn entry(word: &str, is_stored: bool) -> RawEntry {
        let of = |ty: MessageType, payload: Vec<u8>| RawEntry { ty: ty.code(), payload: payload.into() };
        match (word, word.strip_prefix('=').map(|id| id.parse().unwrap())) {
            (_, Some(id)) if is_stored => Notification::run(id, Outcome::Value("result".into())).into_entry(),
            (_, Some(id)) => {
                let proposal = proto::ProposeRunCompletion { result_completion_id: id, result: None };
                of(MessageType::ProposeRunCompletion, proposal.encode_to_vec())
            }
            ("suspend", _) => of(MessageType::Suspension, Vec::new()),
            ("end", _) => of(MessageType::End, Vec::new()),
            _ => of(MessageType::Run, word.into()),
        }
    }

    fn overlap(journal: &str) -> Overlap {
        Overlap::with_journal(journal.split(' ').map(|word| entry(word, true)).collect(), BTreeMap::new())
    }

    fn read(overlap: &mut Overlap, commands: u32, tail: &str) -> String {
        assert!(overlap.begin(commands));
        Vec::from_iter(tail.split(' ').map(|word| format!("{:?}", overlap.judge(&entry(word, false))))).join(" ")
    }

    #[test]
    fn only_what_continues_the_journal_is_taken() {
        for (journal, commands, tail, expected) in [
            ("input pay", 2, "=1 suspend", "Take Suspended"),
            ("input", 1, "pay =1 suspend", "Take Take Suspended"),
            ("input pay", 1, "pay =1", "Skip Take"),
            ("input pay mail =2", 1, "pay mail =2 =1", "Skip Skip Skip Take"),
            ("input pay =1", 2, "output end", "Take Take"),
            // Another attempt has taken another path, or has gone on.
            ("input refund", 1, "pay", "Reject"),
            ("input pay =1 mail", 2, "=1 end", "Skip Reject"),
        ] {
            assert_eq!(read(&mut overlap(journal), commands, tail), expected, "{journal} | {tail}");
        }
    }

    #[test]
    fn a_second_forwarder_adds_nothing_twice() {
        let mut overlap = overlap("input");
        assert_eq!(read(&mut overlap, 1, "pay mail =1"), "Take Take Take");
        assert_eq!(read(&mut overlap, 1, "pay mail =1 =2"), "Skip Skip Skip Take");
    }

    #[test]
    fn a_tail_after_lost_commands_is_not_read() {
        assert!(!overlap("input").begin(2));
    }
}
