//! Keeps a pause from changing the limits of its subject. Start at [`RuleBook::limiting_rule`].
//!
//! A pause is stored in a rule, and a rule for one tenant replaces the rule for `*`. A pause of that tenant would
//! therefore lift its limits. To prevent that, a rule that a pause has created is marked, and *inherits* the limits of
//! the wider rule. The subject keeps its counters, and follows later changes of the wider rule.

use abide_types::Timestamp;

use super::{Limits, Pattern, PauseMark, Rule, RuleBook};

/// What an operator wants to achieve with a change of a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RuleIntent {
    /// To set or remove a limit.
    SetLimits,
    /// To pause the subject, and leave its limits alone.
    Pause,
    /// To end a pause, and leave the limits alone.
    Resume,
    /// To change something else, such as the description.
    Other,
}

impl RuleBook {
    /// The rule whose limits apply to a subject: the most specific one that does not inherit them.
    pub fn limiting_rule(&self, subject: &str) -> Option<(&Pattern, &Rule)> {
        self.matching(subject).find(|(_, rule)| !rule.limits.inherits())
    }

    /// The rule that pauses a subject for the longest time. That time can have passed.
    pub fn pausing_rule(&self, subject: &str) -> Option<(&Pattern, &Rule)> {
        longest_pause(self.matching(subject))
    }

    /// The enabled rules that would match the subjects of a pattern without its own rule, the most specific one first.
    pub fn wider_rules(&self, pattern: &Pattern) -> impl Iterator<Item = (&Pattern, &Rule)> {
        self.matching(pattern.as_str()).filter(move |(other, _)| *other != pattern)
    }

    /// The mark that the rule for `pattern` needs when it gets the settings `next`.
    pub fn pause_mark(&self, pattern: &Pattern, next: &Limits, intent: RuleIntent) -> Option<PauseMark> {
        if next.has_limits() || !pattern.kind().has_wildcards() {
            return None;
        }
        let own_mark = next.has_pause().then_some(PauseMark::Exempt);
        let Some(Rule { limits: former, .. }) = self.get(pattern) else {
            return match intent {
                RuleIntent::Pause | RuleIntent::Resume => Some(PauseMark::Inherits),
                RuleIntent::SetLimits | RuleIntent::Other => own_mark,
            };
        };
        // A pause of release 0.6 keeps its meaning: it replaces the wider rule until its subject is resumed.
        let is_unmarked_pause = former.is_unmarked_pause();
        match intent {
            RuleIntent::SetLimits => own_mark,
            _ if former.inherits() => Some(PauseMark::Inherits),
            RuleIntent::Resume if is_unmarked_pause => Some(PauseMark::Inherits),
            _ if is_unmarked_pause => None,
            _ => own_mark,
        }
    }

    /// Removes the inheriting rules that no longer have an effect, so that past pauses cannot fill the rule book.
    pub fn remove_ended_pauses(&mut self, now: Timestamp) {
        let ended = self.rules().filter(|(pattern, rule)| self.has_ended(pattern, &rule.limits, now));
        let ended: Vec<Pattern> = ended.map(|(pattern, _)| pattern.clone()).collect();
        if !ended.is_empty() {
            self.version += 1;
        }
        for pattern in &ended {
            self.rules.remove(pattern);
        }
    }

    fn has_ended(&self, pattern: &Pattern, limits: &Limits, now: Timestamp) -> bool {
        if !limits.inherits() {
            return false;
        }
        if limits.has_pause() {
            return !limits.is_closed(now);
        }
        // The subject was resumed. Its rule is needed as long as a wider one would pause it.
        longest_pause(self.wider_rules(pattern)).is_none_or(|(_, rule)| !rule.limits.is_closed(now))
    }
}

/// Finds the longest pause among the rules that match a subject. An inheriting pause adds to the pauses of wider rules,
/// so that its end cannot lift them. Any other rule replaces them.
fn longest_pause<'a>(rules: impl Iterator<Item = (&'a Pattern, &'a Rule)>) -> Option<(&'a Pattern, &'a Rule)> {
    let length = |rule: &Rule| (rule.limits.paused, rule.limits.closed_until);
    let mut longest: Option<(&Pattern, &Rule)> = None;
    for (pattern, rule) in rules.take_while(|(_, rule)| rule.limits.has_pause()) {
        if longest.is_none_or(|(_, other)| length(rule) > length(other)) {
            longest = Some((pattern, rule));
        }
        if !rule.limits.inherits() {
            break;
        }
    }
    longest
}
