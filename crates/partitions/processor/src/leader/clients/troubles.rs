//! Counts the invocations of the partition that are stuck or have failed, by handler and cause.
//!
//! Invocations with the same handler, cause, kind of trouble and deployment are counted together, as one [`Part`] of an
//! incident. The counts reflect the stored rows. A row does not show that its invocation is being retried in memory, so
//! each report adds those invocations. Start at [`Troubles::report`].

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use abide_partition_client::troubles::{Part, Signature, TroubleCounts, TroubleSum};
use abide_state_machine::proto as state;
use abide_state_machine::{CAUSES_MAX, Store, Trouble, TroubleKind, keys};
use abide_types::Timestamp;
use prost::Message as _;

use crate::leader::attempts::invoked::Retried;
use crate::reporting::status::OpenFailures;

/// The most parts for stuck invocations, and separately for failed ones. Beyond this limit, the further causes of each
/// handler are counted together.
const PARTS_MAX: usize = 256;
/// The most parts of one handler, so that its many different messages cannot displace those of other handlers.
const HANDLER_PARTS_MAX: usize = CAUSES_MAX;
/// The most rows that one report reads. The backlog keeps the number of retries in memory far below this limit.
const RETRIED_MAX: usize = 5000;

/// The counts of the stuck and failed invocations, according to their stored rows.
#[derive(Default)]
pub(super) struct Troubles(BTreeMap<Part, Counted>);

/// The invocations of one part.
struct Counted {
    /// See [`TroubleSum::message`].
    message: Option<String>,
    /// The failure that was added first. A tally stores the same one, so the next leader shows it too.
    example: Option<String>,
    /// The counts by [`Trouble::until`], without their messages. Invariant: not empty.
    sums: BTreeMap<Timestamp, TroubleSum>,
    /// The total of their counts.
    count: u64,
}

impl Troubles {
    /// The counts at `time`. Reads the rows of the invocations that are `retried` in memory, and no others.
    pub(super) fn report<'a>(
        &self,
        mut retried: impl Iterator<Item = Retried<'a>>,
        store: &dyn Store,
        time: Timestamp,
    ) -> TroubleCounts {
        let mut all = self.retained(time);
        let mut complete = true;
        for retried in retried.by_ref().take(RETRIED_MAX) {
            let value = store.get(&keys::invocation(&retried.id)).ok().flatten();
            let Some(Ok(row)) = value.map(state::Invocation::decode) else {
                complete = false;
                continue;
            };
            // The row may still show the invocation in the backlog with an earlier failure, which the current one
            // replaces.
            let trouble = Trouble::retrying(&row, retried.failure, retried.deployment);
            all.change(Trouble::of(&row).as_ref(), Some(&trouble));
        }
        let counts = all.0.into_iter().filter_map(|(part, counted)| {
            let trouble_sum = sum(counted.sums.values())?;
            Some((part, TroubleSum { message: counted.message, example: counted.example, ..trouble_sum }))
        });
        TroubleCounts { counts: counts.collect(), complete: complete && retried.next().is_none() }
    }

    /// The failed and the paused invocations at `time`, by service and handler.
    pub(super) fn open_failures(&self, time: Timestamp) -> BTreeMap<(String, String), OpenFailures> {
        let mut all = BTreeMap::<_, OpenFailures>::new();
        for (Part { signature, kind, .. }, counted) in &self.0 {
            let expired: u64 = counted.sums.range(..=time).map(|(_, trouble_sum)| trouble_sum.count).sum();
            let count = counted.count - expired;
            if count > 0 && *kind != TroubleKind::Retrying {
                let open = all.entry((signature.service.clone(), signature.handler.clone())).or_default();
                let of_kind = if *kind == TroubleKind::Failed { &mut open.failed } else { &mut open.paused };
                *of_kind += count;
            }
        }
        all
    }

    /// Moves an invocation from one trouble to another.
    pub(super) fn change(&mut self, from: Option<&Trouble>, to: Option<&Trouble>) {
        // Add before removing. Otherwise a part with one invocation would be deleted, and lose the time since which it
        // exists.
        if let Some(trouble) = to {
            self.add(Part::of(trouble), trouble.until, TroubleSum::of(trouble));
        }
        if let Some(trouble) = from {
            let part = Part::of(trouble);
            if !self.remove(part.clone(), trouble.until) {
                self.remove(shared(part), trouble.until);
            }
        }
    }

    /// A copy without the invocations whose retention has ended, and with one sum for each part.
    fn retained(&self, time: Timestamp) -> Self {
        let parts = self.0.iter().filter_map(|(part, counted)| {
            let sums = counted.sums.iter().filter(|(until, _)| time < **until);
            let trouble_sum = sum(sums.map(|(_, trouble_sum)| trouble_sum))?;
            let counted = Counted {
                message: counted.message.clone(),
                example: counted.example.clone(),
                count: trouble_sum.count,
                sums: [(Timestamp(u64::MAX), trouble_sum)].into(),
            };
            Some((part.clone(), counted))
        });
        Self(parts.collect())
    }

    /// Adds the invocations of a stored tally, if they have failed.
    pub(super) fn add_tally(&mut self, until: Timestamp, stored: &state::Tally) {
        if let Some((trouble, failures)) = Trouble::of_tally(until, stored).zip(stored.failures.as_ref()) {
            let first = TroubleSum::of(&trouble);
            let mut trouble_sum = TroubleSum {
                count: stored.count,
                latest: Timestamp(failures.latest),
                message: first.message.filter(|_| !failures.messages_differ),
                ..first
            };
            let mut part = Part::of(&trouble);
            if stored.has_other_causes {
                part = shared(part);
                trouble_sum.message = None;
            }
            self.add(part, until, trouble_sum);
        }
    }

    fn add(&mut self, mut part: Part, until: Timestamp, mut one: TroubleSum) {
        let mut message = one.message.take();
        let example = one.example.take();
        if !self.0.contains_key(&part) && !self.has_room(&part.signature) {
            part = shared(part);
            message = None;
        }
        let counted = self.0.entry(part).or_insert_with(|| Counted {
            message: message.clone(),
            example,
            sums: BTreeMap::new(),
            count: 0,
        });
        counted.count += one.count;
        if counted.message != message {
            counted.message = None;
        }
        let known = counted.sums.entry(until);
        known.and_modify(|trouble_sum| trouble_sum.add(&one)).or_insert(one);
    }

    fn has_room(&self, new: &Signature) -> bool {
        let signatures = self.0.keys().map(|part| &part.signature);
        let alike = signatures.filter(|signature| signature.has_failed == new.has_failed);
        let is_of_handler =
            |signature: &&Signature| signature.service == new.service && signature.handler == new.handler;
        alike.clone().count() < PARTS_MAX && alike.filter(is_of_handler).count() < HANDLER_PARTS_MAX
    }

    /// Subtracts one invocation from a part. Returns `false` if the part has no invocation that counts until `until`.
    fn remove(&mut self, part: Part, until: Timestamp) -> bool {
        let Entry::Occupied(mut counted) = self.0.entry(part) else {
            return false;
        };
        let Entry::Occupied(mut trouble_sum) = counted.get_mut().sums.entry(until) else {
            return false;
        };
        trouble_sum.get_mut().count -= 1;
        if trouble_sum.get().count == 0 {
            trouble_sum.remove();
        }
        counted.get_mut().count -= 1;
        if counted.get().sums.is_empty() {
            counted.remove();
        }
        true
    }
}

/// Returns the part without a cause, which counts all causes of a handler that have no room for a part of their own.
fn shared(part: Part) -> Part {
    Part {
        signature: Signature { cause: None, documented_code: String::new(), ..part.signature },
        deployment: None,
        ..part
    }
}

fn sum<'a>(mut sums: impl Iterator<Item = &'a TroubleSum>) -> Option<TroubleSum> {
    let mut sum = sums.next()?.clone();
    sums.for_each(|trouble_sum| sum.add(trouble_sum));
    Some(sum)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::cell::Cell;
    use std::ops::ControlFlow;

    use abide_state_machine::StoreError;
    use abide_types::{InvocationId, PartitionKey};
    use bytes::Bytes;

    use super::*;

    /// A store in which each key has the same row, and which counts its reads.
    struct CountingStore {
        row: state::Invocation,
        reads: Cell<usize>,
    }

    impl Store for CountingStore {
        fn get(&self, _: &[u8]) -> Result<Option<Bytes>, StoreError> {
            self.reads.set(self.reads.get() + 1);
            Ok(Some(self.row.encode_to_vec().into()))
        }

        fn put(&mut self, _: Bytes, _: Bytes) {
            panic!("a report changes nothing");
        }

        fn delete(&mut self, _: Bytes) {
            panic!("a report changes nothing");
        }

        fn scan(
            &self,
            _: &[u8],
            _: &[u8],
            _: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
        ) -> Result<(), StoreError> {
            panic!("a report scans nothing");
        }
    }

    fn failure(message: &str) -> state::AttemptFailure {
        state::AttemptFailure {
            failure: Some(state::Failure { code: 500, message: message.to_owned(), ..Default::default() }),
            ..Default::default()
        }
    }

    /// A row in a lane of retries.
    fn deferred(handler: &str, message: &str) -> state::Invocation {
        let attempts = state::PastAttempts { streak: 1, last_failure: Some(failure(message)), ..Default::default() };
        state::Invocation {
            target: Some(state::Target { handler: handler.to_owned(), ..Default::default() }),
            status: state::Status::Invoked.into(),
            deferred: Some(Box::new(state::Deferred { attempts: Some(attempts), ..Default::default() })),
            ..Default::default()
        }
    }

    /// The causes with their counts, whether they are complete, and the rows that were read. `in_memory` of the
    /// invocations with the failure "down" have failed again with "refused".
    fn report(troubles: &Troubles, in_memory: usize, time: u64) -> (Vec<String>, bool, usize) {
        let store = CountingStore { row: deferred("h", "down"), reads: Cell::new(0) };
        let refused = failure("refused");
        let retried = (0..in_memory).map(|_| Retried {
            id: InvocationId::new(PartitionKey(0), [0; 16]),
            failure: &refused,
            deployment: None,
        });
        let report = troubles.report(retried, &store, Timestamp(time));
        let lines = report.counts.into_iter().map(|(part, trouble_sum)| {
            let cause = trouble_sum.message.or(part.signature.cause);
            let cause = cause.unwrap_or_else(|| "others".to_owned());
            format!("{} {cause}: {}", part.signature.handler, trouble_sum.count)
        });
        (lines.collect(), report.complete, store.reads.get())
    }

    #[test]
    fn a_report_on_200_000_retries_reads_only_those_in_memory() {
        let mut troubles = Troubles::default();
        let down = Trouble::of(&deferred("h", "down"));
        (0..200_000).for_each(|_| troubles.change(None, down.as_ref()));
        for message in ["order 7 is locked", "order 1234 is locked", "HTTP 503"] {
            troubles.change(None, Trouble::of(&deferred("h", message)).as_ref());
        }
        let (lines, complete, reads) = report(&troubles, 64, 0);
        let expected =
            ["h [500] HTTP 503: 1", "h [500] down: 199936", "h [500] order * is locked: 2", "h [500] refused: 64"];
        assert_eq!(lines, expected);
        assert_eq!((complete, reads), (true, 64));
        let (_, complete, reads) = report(&troubles, RETRIED_MAX + 1, 0);
        assert_eq!((complete, reads), (false, RETRIED_MAX));
    }

    #[test]
    fn the_causes_of_one_handler_leave_room_for_those_of_others() {
        let mut troubles = Troubles::default();
        let noisy: Vec<_> = (1..=100).map(|length| Trouble::of(&deferred("noisy", &"x".repeat(length)))).collect();
        noisy.iter().for_each(|trouble| troubles.change(None, trouble.as_ref()));
        troubles.change(None, Trouble::of(&deferred("quiet", "down")).as_ref());
        let (lines, ..) = report(&troubles, 0, 0);
        assert_eq!(lines.len(), HANDLER_PARTS_MAX + 2);
        assert_eq!(lines[0], "noisy others: 68");
        noisy.iter().for_each(|trouble| troubles.change(trouble.as_ref(), None));
        assert_eq!(report(&troubles, 0, 0).0, ["quiet [500] down: 1"]);
    }

    #[test]
    fn failed_invocations_count_until_their_retention_ends() {
        let mut troubles = Troubles::default();
        for until in [10, 20, 20] {
            let failed = Trouble {
                kind: TroubleKind::Failed,
                until: Timestamp(until),
                ..Trouble::of(&deferred("h", "declined")).unwrap()
            };
            troubles.change(None, Some(&failed));
        }
        assert_eq!(report(&troubles, 0, 9).0, ["h [500] declined: 3"]);
        assert_eq!(report(&troubles, 0, 10).0, ["h [500] declined: 2"]);
        assert!(report(&troubles, 0, 20).0.is_empty());
    }
}
