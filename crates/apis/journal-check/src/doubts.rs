//! The warnings about edits that pass each replay. Start at [`Doubts`].
//!
//! A journal tells awakeables, unnamed steps and random values apart only by their order. For example, code that
//! creates an awakeable for "decline" before that for "approve" repeats all recorded commands, and then reads an
//! approval as a refusal.

use std::collections::BTreeSet;

use abide_admin_types::replays::Doubt;
use abide_service_protocol::replay::Recording;
use abide_service_protocol::{MessageType, ProtocolVersion, RawEntry};

use crate::facts::Facts;

/// The warning of each operation that checks or continues a journal with code that may have changed.
pub const UNSEEN_EDITS: &str = "no check can see these edits, so they need a new version: renaming a signal, or adding, \
    removing or reordering awakeables, unnamed steps, or values of `ctx.rand` such as a payment key";

const UNCHECKED_INPUTS: &str = "handlers with calls that have no step yet; their inputs were not checked, and a call \
    fails if the new code cannot read its input";

/// The handlers of one warning. More would exceed the length of a response header.
const HANDLERS_PER_WARNING: usize = 4;

/// The doubts that remain after a journal has passed its replay.
pub fn doubts_of(recording: &Recording, facts: &Facts) -> Vec<Doubt> {
    let is_unnamed_step = |entry: &RawEntry| entry.ty == MessageType::Run.code() && entry.command_name().is_empty();
    let mut doubts = Vec::new();
    if facts.is_pinned && facts.may_await_signal {
        doubts.push(Doubt::Signals);
    }
    if recording.journal.iter().any(is_unnamed_step) {
        doubts.push(Doubt::UnnamedSteps);
    }
    // Before protocol 6, each SDK derived the random seed in a way of its own, which later versions have changed.
    if facts.is_pinned && recording.protocol == ProtocolVersion::V5 {
        doubts.push(Doubt::OldSdk);
    }
    // A replay without steps would run the handler, so its journal is not sent.
    if recording.probes().is_empty() {
        doubts.push(Doubt::UncheckedInput);
    }
    doubts
}

/// The handlers that have doubts in one check.
#[derive(Debug, Default)]
pub struct Doubts {
    has_invocations: bool,
    with_signals: BTreeSet<String>,
    with_unnamed_steps: BTreeSet<String>,
    with_old_sdk: BTreeSet<String>,
    with_unchecked_inputs: BTreeSet<String>,
}

impl Doubts {
    /// Adds an invocation that would continue on the checked code.
    pub fn add(&mut self, service: &str, handler: &str, doubts: &[Doubt]) {
        self.has_invocations = true;
        for doubt in doubts {
            let handlers = match doubt {
                Doubt::Signals => &mut self.with_signals,
                Doubt::UnnamedSteps => &mut self.with_unnamed_steps,
                Doubt::OldSdk => &mut self.with_old_sdk,
                Doubt::UncheckedInput => &mut self.with_unchecked_inputs,
                Doubt::Other(_) => continue,
            };
            handlers.insert(format!("{service}/{handler}"));
        }
    }

    /// [`UNSEEN_EDITS`], and the handlers that such edits would harm. Empty if no invocation was added.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.has_invocations.then(|| UNSEEN_EDITS.to_owned()));
        for (title, handlers) in [
            ("handlers that may wait for an awakeable or a signal", &self.with_signals),
            ("handlers with unnamed steps", &self.with_unnamed_steps),
            ("handlers whose random values can change with a newer SDK, which needs a new URL", &self.with_old_sdk),
            (UNCHECKED_INPUTS, &self.with_unchecked_inputs),
        ] {
            let names: Vec<&str> = handlers.iter().map(String::as_str).collect();
            warnings.extend(names.chunks(HANDLERS_PER_WARNING).map(|names| format!("{title}: {}", names.join(", "))));
        }
        warnings
    }
}
