//! The finished steps of a journal by their names. Start at [`Finished::add`].

use std::ops::RangeBounds;

use super::names::mask;

/// The most names in one journal. Further ones are counted together.
const NAMES_MAX: usize = 100;
const FURTHER: &str = "further steps";

/// How often a step occurs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepCount {
    /// Its name. If several differ only in numbers or ids, those are replaced by `*`.
    pub name: String,
    /// At least 1.
    pub count: u64,
}

/// The steps that have had an effect.
#[derive(Debug, Default)]
pub(super) struct Finished(Vec<Group>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// A run, a call or a signal.
    Outside,
    /// A write of the handler's own state.
    State,
}

#[derive(Debug)]
struct Group {
    masked: String,
    name: String,
    effect: Effect,
    /// The positions of their commands in the journal.
    indexes: Vec<u32>,
}

impl Finished {
    pub(super) fn add(&mut self, index: u32, name: &str, effect: Effect) {
        let masked = mask(name);
        let has_room = self.0.len() < NAMES_MAX || self.0.iter().any(|group| group.masked == masked);
        let (masked, name) = if has_room { (masked, name) } else { (FURTHER.to_owned(), FURTHER) };
        let Some(group) = self.0.iter_mut().find(|group| group.masked == masked && group.effect == effect) else {
            self.0.push(Group { masked, name: name.to_owned(), effect, indexes: vec![index] });
            return;
        };
        group.indexes.push(index);
        if group.name != name {
            group.name = masked;
        }
    }

    pub(super) fn name_at(&self, index: u32) -> Option<&str> {
        self.0.iter().find(|group| group.indexes.contains(&index)).map(|group| &*group.name)
    }

    pub(super) fn has_written_state(&self) -> bool {
        self.0.iter().any(|group| group.effect == Effect::State)
    }

    /// The steps in a part of the journal, in the order in which they began.
    pub(super) fn all(&self, part: impl RangeBounds<u32>) -> Vec<StepCount> {
        counts(self.0.iter(), |index| part.contains(index))
    }

    /// The steps whose positions `is_wanted` accepts.
    pub(super) fn matching(&self, is_wanted: impl Fn(&u32) -> bool) -> Vec<StepCount> {
        counts(self.0.iter(), is_wanted)
    }

    /// The same without the writes of state.
    pub(super) fn outside(&self, part: impl RangeBounds<u32>) -> Vec<StepCount> {
        counts(self.0.iter().filter(|group| group.effect == Effect::Outside), |index| part.contains(index))
    }
}

fn counts<'a>(groups: impl Iterator<Item = &'a Group>, is_wanted: impl Fn(&u32) -> bool) -> Vec<StepCount> {
    let mut found = Vec::new();
    for group in groups {
        let indexes = || group.indexes.iter().filter(|index| is_wanted(index));
        if let Some(first) = indexes().min() {
            found.push((first, StepCount { name: group.name.clone(), count: indexes().count() as u64 }));
        }
    }
    found.sort_by_key(|(first, _)| *first);
    found.into_iter().map(|(_, steps)| steps).collect()
}

/// Counts steps with the same name together, and keeps the order of their first occurrences.
pub(super) fn merged(steps: impl IntoIterator<Item = StepCount>) -> Vec<StepCount> {
    let mut all = Vec::<(String, StepCount)>::new();
    for step in steps {
        let mut masked = mask(&step.name);
        if all.len() >= NAMES_MAX && !all.iter().any(|(known, _)| *known == masked) {
            FURTHER.clone_into(&mut masked);
        }
        match all.iter_mut().find(|(known, _)| *known == masked) {
            Some((_, known)) if known.name == step.name => known.count += step.count,
            Some((_, known)) => *known = StepCount { name: masked, count: known.count + step.count },
            None if masked == FURTHER => all.push((masked.clone(), StepCount { name: masked, ..step })),
            None => all.push((masked, step)),
        }
    }
    all.into_iter().map(|(_, steps)| steps).collect()
}
