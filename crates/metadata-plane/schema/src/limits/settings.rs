//! What a rule limits: concurrency, the rate of starts, and when nothing may start at all.

use std::num::NonZeroU32;

use abide_input::Rate;
use abide_types::Timestamp;
use serde::{Deserialize, Serialize};

/// The limits of a rule. Each attempt counts: the first one of an invocation, retries, and those after a suspension.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Limits {
    /// The maximum number of concurrent attempts. `None` is unlimited and overrides less specific
    /// rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<NonZeroU32>,
    /// Whether an attempt keeps its place under `concurrency` while it waits for a promise, an awakeable or a signal.
    #[serde(default, skip_serializing_if = "is_false")]
    pub count_callbacks: bool,
    /// How many attempts can start per unit of time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<Rate>,
    /// How many attempts can start at once after a quiet time; `None` is [`Rate::default_burst`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub burst: Option<NonZeroU32>,
    /// A head start in seconds. An invocation starts before others that have waited for up to this much longer.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub priority: u32,
    /// Whether no attempt starts until an operator resumes the subject.
    #[serde(default, skip_serializing_if = "is_false")]
    pub paused: bool,
    /// No attempt starts before this time, in milliseconds since the epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub closed_until: Option<u64>,
    /// Why a rule has a pause but no limits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_mark: Option<PauseMark>,
}

/// Tells a rule that a pause has created from a paused exemption. Neither has limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PauseMark {
    /// The rule exists only to pause its subject, or to resume it during a wider pause. The wider limits still apply.
    Inherits,
    /// An operator has exempted the subject from wider rules, and the exemption outlasts the pause.
    Exempt,
}

impl Limits {
    /// Whether the limits of a wider rule apply in place of these.
    pub fn inherits(&self) -> bool {
        self.pause_mark == Some(PauseMark::Inherits)
    }

    /// Whether the rule has nothing but a pause, and it is unknown whether that pause has created it.
    pub fn is_unmarked_pause(&self) -> bool {
        self.has_pause() && !self.has_limits() && self.pause_mark.is_none()
    }

    /// Whether the rule has a pause, which can have ended.
    pub(super) fn has_pause(&self) -> bool {
        self.paused || self.closed_until.is_some()
    }

    /// Whether the rule has a setting other than a pause.
    pub(super) fn has_limits(&self) -> bool {
        let without_pause = Self { paused: false, closed_until: None, pause_mark: None, ..self.clone() };
        without_pause != Self::default()
    }

    /// Whether no attempt at all starts at `now`.
    pub fn is_closed(&self, now: Timestamp) -> bool {
        self.paused || self.closed_until.is_some_and(|until| now.0 < until)
    }
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "the signature that serde requires")]
fn is_zero(number: &u32) -> bool {
    *number == 0
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "the signature that serde requires")]
fn is_false(flag: &bool) -> bool {
    !flag
}
