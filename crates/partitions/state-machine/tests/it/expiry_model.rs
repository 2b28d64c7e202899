//! No live row is deleted, and no expired one stays: random histories are compared with a plain model.
//!
//! The model knows only when each invocation has completed, and what each workflow has stored. It has no pages, row lists
//! or timers. The harness also checks the invariants after each record.

use std::collections::{BTreeMap, BTreeSet};

use abide_service_protocol::RawEntry;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{self as state, Operation, command::Kind};
use abide_state_machine::{OperateOutcome, Reply, RestartOutcome, VERSION, read_state};
use abide_types::{InvocationId, InvocationTarget, PartitionId};
use bytes::Bytes;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

use crate::harness::effect::*;
use crate::harness::{World, target};

const PARTITION: PartitionId = PartitionId(0);
const MINUTE: u64 = 60_000;
const KEYS: &[&str] = &["a", "b"];
const NAMES: &[&str] = &["x", "y", "z"];

#[derive(Debug, Clone, Copy, PartialEq)]
struct Retention {
    result: u64,
    journal: u64,
    /// A failure raises both to this one, except for the use of its key.
    failure: u64,
}

#[derive(Debug, Clone, Copy)]
enum Ending {
    Success,
    Failure,
    Kill,
    None,
}

#[derive(Debug, Clone)]
enum Step {
    /// Starts the run of a workflow, which sets an entry and resolves a promise.
    Run(&'static str, Retention, (&'static str, usize), Ending),
    /// Calls a service with an idempotency key.
    Call(&'static str, Retention, usize, Ending),
    End(Index, Ending),
    /// A shared handler resolves a promise, or waits for it.
    Promise(&'static str, &'static str, bool),
    /// An operator sets or deletes an entry.
    Edit(&'static str, &'static str, Option<usize>),
    Operate(Index, Operation),
    Restart(Index),
    /// An awakeable is answered, perhaps after the completion.
    Answer(Index),
    Pass(u64),
    Upkeep(u32),
    /// Deletes all that is due.
    Settle,
    /// A new leader, which also upgrades the partition.
    Failover,
}

fn step() -> impl Strategy<Value = Step> {
    let retention = (
        select(&[0, 5000, MINUTE, MINUTE, 90_500][..]),
        select(&[0, 1, 3, 3, 3][..]),
        select(&[0, 0, 30_000, 100_000][..]),
    );
    let retention = retention
        .prop_map(|(result, thirds, failure)| Retention { result, journal: result * thirds / 3, failure })
        .boxed();
    let ending = || select(&[Ending::Success, Ending::Success, Ending::Failure, Ending::Kill, Ending::None][..]);
    let size = || select(&[1, 1, 1, 3000, 5000][..]);
    let operation = select(&[Operation::Purge, Operation::PurgeJournal, Operation::Dismiss][..]);
    prop_oneof![
        4 => (select(KEYS), retention.clone(), (select(NAMES), size()), ending())
            .prop_map(|(key, retention, entry, ending)| Step::Run(key, retention, entry, ending)),
        3 => (select(KEYS), retention, size(), ending())
            .prop_map(|(key, retention, size, ending)| Step::Call(key, retention, size, ending)),
        2 => (any::<Index>(), ending()).prop_map(|(index, ending)| Step::End(index, ending)),
        3 => (select(KEYS), select(NAMES), any::<bool>()).prop_map(|(key, name, waits)| Step::Promise(key, name, waits)),
        2 => (select(KEYS), select(NAMES), prop::option::of(size()))
            .prop_map(|(key, name, size)| Step::Edit(key, name, size)),
        2 => (any::<Index>(), operation).prop_map(|(index, operation)| Step::Operate(index, operation)),
        2 => any::<Index>().prop_map(Step::Restart),
        1 => any::<Index>().prop_map(Step::Answer),
        4 => select(&[1, 400, 5000, 30_000, MINUTE - 1, MINUTE][..]).prop_map(Step::Pass),
        2 => (1..6_u32).prop_map(Step::Upkeep),
        2 => Just(Step::Settle),
        1 => Just(Step::Failover),
    ]
}

struct Invocation {
    /// The key, if it is the run of a workflow.
    workflow: Option<&'static str>,
    retention: Retention,
    /// The retention with which it was created.
    ordinary: Retention,
    completed_at: Option<u64>,
    is_journal_purged: bool,
    restarted_as: Option<InvocationId>,
}

impl Invocation {
    fn new(workflow: Option<&'static str>, retention: Retention) -> Self {
        Self {
            workflow,
            retention,
            ordinary: retention,
            completed_at: None,
            is_journal_purged: false,
            restarted_as: None,
        }
    }

    fn has_passed(&self, retention: u64, now: u64) -> bool {
        self.completed_at.is_some_and(|at| at + retention <= now)
    }
}

#[derive(Default)]
struct Workflow {
    state: BTreeMap<&'static str, String>,
    promises: BTreeSet<&'static str>,
    /// The changes of operators that wait for the end of the run.
    edits: Vec<(&'static str, Option<String>)>,
}

impl Workflow {
    fn edit(&mut self, name: &'static str, value: Option<String>) {
        match value {
            Some(value) => _ = self.state.insert(name, value),
            None => _ = self.state.remove(name),
        }
    }
}

struct Model {
    world: World,
    invocations: BTreeMap<InvocationId, Invocation>,
    workflows: BTreeMap<&'static str, Workflow>,
    /// Makes requests and values differ.
    count: u128,
    version: u32,
}

impl Model {
    fn apply(&mut self, step: Step) {
        self.count += 1;
        match step {
            Step::Run(key, retention, (name, size), ending) => {
                if let Some(id) = self.invoke(&target("Wf", Some(key), "run"), None, retention, Some(key)) {
                    let value = self.value(size);
                    self.world.effects(&id, vec![set(name, &value), complete_promise(name, "v", 1)]);
                    self.workflow(key).state.insert(name, value);
                    self.workflow(key).promises.insert(name);
                    self.end(id, ending);
                }
            }
            Step::Call(key, retention, size, ending) => {
                if let Some(id) = self.invoke(&target("Svc", None, "go"), Some(key), retention, None) {
                    let result = self.value(size);
                    self.world.effects(&id, vec![run("step", 1), suspend(&[1])]);
                    self.world.operate(&id, Operation::Resume);
                    self.world.effects(&id, vec![ran(1, &result)]);
                    self.end(id, ending);
                }
            }
            Step::End(index, ending) => self.with_one(index, |model, id| model.end(id, ending)),
            Step::Promise(key, name, waits) => self.use_promise(key, name, waits),
            Step::Edit(key, name, size) => self.edit(key, name, size),
            Step::Operate(index, operation) => self.with_one(index, |model, id| model.operate(id, operation)),
            Step::Restart(index) => self.with_one(index, Self::restart),
            Step::Answer(index) => self.with_one(index, Self::answer),
            Step::Pass(milliseconds) => self.world.pass_time(self.world.now + milliseconds),
            Step::Upkeep(rows) => self.world.upkeep(rows),
            Step::Settle => return self.settle(),
            Step::Failover => {
                self.world.recover(PARTITION, 0);
                self.version = VERSION;
            }
        }
        // A retention of 0 ends at once.
        self.world.pass_time(self.world.now);
        self.forget_workflows();
        self.check_live_rows();
    }

    fn value(&self, size: usize) -> String {
        format!("{:0size$}", self.count)
    }

    fn workflow(&mut self, key: &'static str) -> &mut Workflow {
        self.workflows.entry(key).or_default()
    }

    fn with_one(&mut self, index: Index, action: impl FnOnce(&mut Self, InvocationId)) {
        let ids = Vec::from_iter(self.invocations.keys().copied());
        if !ids.is_empty() {
            action(self, *index.get(&ids));
        }
    }

    /// Returns the id if the invocation is new.
    fn invoke(
        &mut self,
        target: &InvocationTarget,
        idempotency_key: Option<&str>,
        retention: Retention,
        workflow: Option<&'static str>,
    ) -> Option<InvocationId> {
        let id = target.invocation_id(idempotency_key, self.count);
        let invoke = state::Invoke {
            id: id.into(),
            target: Some(target.into()),
            input: RawEntry::input(Vec::new(), Bytes::new()).payload,
            idempotency_key: idempotency_key.map(str::to_owned),
            completion_retention_ms: retention.result,
            journal_retention_ms: retention.journal,
            failure_retention_ms: retention.failure,
            request_id: Bytes::copy_from_slice(&self.count.to_be_bytes()),
            ..Default::default()
        };
        let restarts = self.restarts_that_share_key(id);
        let Reply::Invoked(reply) = self.world.command(&id, Kind::Invoke(invoke)) else { panic!("no reply") };
        let mut holders = restarts.iter().chain([&id]).filter_map(|id| self.invocations.get(id));
        let is_free = holders.all(|old| old.has_passed(old.ordinary.result, self.world.now));
        assert_eq!(reply.is_created, is_free);
        let retention = if self.version < 13 { Retention { failure: 0, ..retention } } else { retention };
        is_free.then(|| {
            self.invocations.retain(|id, _| !restarts.contains(id));
            // A failed run that is replaced takes its rows with it.
            if let Some(key) =
                self.invocations.insert(id, Invocation::new(workflow, retention)).and_then(|old| old.workflow)
            {
                self.workflows.remove(key);
            }
            self.world.effects(&id, vec![pin(7)]);
            id
        })
    }

    /// The restarts of a failure that outlasts its key, up to the first one whose row is deleted.
    fn restarts_that_share_key(&self, id: InvocationId) -> Vec<InvocationId> {
        let stored = |id: &InvocationId| self.world.invocation(id).and(self.invocations.get(id));
        let failure = stored(&id).filter(|old| old.retention != old.ordinary);
        let restarts = std::iter::successors(failure.and_then(|old| old.restarted_as), |id| stored(id)?.restarted_as);
        restarts.take_while(|id| stored(id).is_some()).collect()
    }

    fn end(&mut self, id: InvocationId, ending: Ending) {
        if self.invocations[&id].completed_at.is_some() {
            return;
        }
        match ending {
            Ending::Success => self.world.effects(&id, vec![output("done"), end()]),
            Ending::Failure => self.world.effects(&id, vec![failure(), end()]),
            Ending::Kill => _ = self.world.operate(&id, Operation::Kill),
            Ending::None => return,
        }
        let invocation = self.invocations.get_mut(&id).unwrap();
        invocation.completed_at = Some(self.world.now);
        if matches!(ending, Ending::Failure) {
            let Retention { result, journal, failure } = invocation.ordinary;
            invocation.retention = Retention { result: result.max(failure), journal: journal.max(failure), failure };
        }
        if let Some(key) = invocation.workflow {
            let workflow = self.workflow(key);
            for (name, value) in std::mem::take(&mut workflow.edits) {
                workflow.edit(name, value);
            }
        }
    }

    fn use_promise(&mut self, key: &'static str, name: &'static str, waits: bool) {
        let id = self
            .invoke(&target("Wf", Some(key), "vote"), None, Retention { result: 0, journal: 0, failure: 0 }, None)
            .unwrap();
        // The leader now sends the state to the handler.
        self.check_workflow(key, true);
        self.world.effects(&id, vec![if waits { get_promise(name, 1) } else { complete_promise(name, "v", 1) }]);
        self.workflow(key).promises.insert(name);
        self.end(id, Ending::Kill);
    }

    fn edit(&mut self, key: &'static str, name: &'static str, size: Option<usize>) {
        let value = size.map(|size| self.value(size));
        let change = state::MutateEntry {
            service: "Wf".to_owned(),
            key: key.to_owned(),
            service_kind: state::ServiceKind::Workflow as i32,
            name: name.to_owned(),
            value: value.clone().map(Bytes::from),
            ..Default::default()
        };
        self.world.apply(PARTITION, Kind::MutateEntry(Box::new(change)));
        if self.invocations.values().any(|run| run.workflow == Some(key) && run.completed_at.is_none()) {
            self.workflow(key).edits.push((name, value));
        } else {
            self.workflow(key).edit(name, value);
        }
    }

    fn operate(&mut self, id: InvocationId, operation: Operation) {
        let is_done = self.world.operate(&id, operation) == Reply::OperateOutcome(OperateOutcome::Done);
        let invocation = self.invocations.get_mut(&id).unwrap();
        if operation == Operation::Dismiss {
            return;
        }
        let is_retained = !invocation.has_passed(invocation.retention.result, self.world.now);
        assert_eq!(is_done, invocation.completed_at.is_some() && is_retained);
        invocation.is_journal_purged |= is_done;
        if is_done
            && operation == Operation::Purge
            && let Some(key) = self.invocations.remove(&id).unwrap().workflow
        {
            self.workflows.remove(key);
        }
    }

    fn restart(&mut self, id: InvocationId) {
        let Invocation { workflow, ordinary, .. } = self.invocations[&id];
        let new_id = InvocationId::new(id.partition_key(), self.count.to_be_bytes());
        let plan = state::Continuation { incarnation: self.world.incarnation(&id), ..Default::default() };
        let continuation = workflow.map(|_| Box::new(plan));
        let restart = state::RestartAsNew { id: id.into(), new_id: new_id.into(), continuation, ..Default::default() };
        if self.world.command(&id, Kind::RestartAsNew(restart)) == Reply::RestartOutcome(RestartOutcome::Done) {
            let new_id = if workflow.is_some() { id } else { new_id };
            self.invocations.entry(id).and_modify(|old| old.restarted_as = Some(new_id));
            self.invocations.insert(new_id, Invocation::new(workflow, ordinary));
            self.world.effects(&new_id, vec![pin(7)]);
        }
    }

    fn answer(&mut self, id: InvocationId) {
        let value = state::outcome::Outcome::Success(self.value(3000).into());
        let signal = state::Signal {
            id: id.into(),
            signal: Some(state::signal::Signal::Index(17)),
            outcome: Some(state::Outcome { outcome: Some(value) }),
            run: self.world.invocation(&id).map_or(0, |row| row.run),
            secret: self.world.invocation(&id).map(|row| row.secret).unwrap_or_default(),
            request_id: Bytes::copy_from_slice(&self.count.to_be_bytes()),
            ..Default::default()
        };
        self.world.command(&id, Kind::Signal(signal));
    }

    /// The rows of a workflow end with the retention of its run. Later ones belong to the next run.
    fn forget_workflows(&mut self) {
        for run in self.invocations.values_mut() {
            if run.has_passed(run.retention.result, self.world.now)
                && let Some(key) = run.workflow.take()
            {
                self.workflows.remove(key);
            }
        }
    }

    fn check_live_rows(&mut self) {
        let now = self.world.now;
        for (id, invocation) in &self.invocations {
            if !invocation.has_passed(invocation.retention.result.max(MINUTE), now) {
                let row = self.world.invocation(id).unwrap_or_else(|| panic!("{id} was deleted early"));
                let has_journal = !invocation.has_passed(invocation.retention.journal, now);
                assert!(!has_journal || invocation.is_journal_purged || row.journal_length > 0, "the journal of {id}");
            }
        }
        KEYS.iter().for_each(|key| self.check_workflow(key, false));
    }

    /// With `is_exact`, the store must have no other rows of the workflow either.
    fn check_workflow(&mut self, key: &'static str, is_exact: bool) {
        let store = &self.world.stores[0];
        let expected = self.workflows.entry(key).or_default();
        for name in NAMES {
            let value = read_state(store, &keys::state("Wf", key, name.as_bytes())).unwrap();
            let wanted = expected.state.get(name).map(String::as_bytes);
            assert!(value.as_deref() == wanted || wanted.is_none() && !is_exact, "the entry {name} of {key}");
            let has_promise = store.0.contains_key(&keys::promise("Wf", key, name));
            let is_wanted = expected.promises.contains(name);
            assert!(has_promise == is_wanted || !is_wanted && !is_exact, "the promise {name} of {key}");
        }
    }

    /// Pages are due at whole seconds, so this waits for the next one.
    fn settle(&mut self) {
        self.world.pass_time(self.world.now.next_multiple_of(1000));
        self.forget_workflows();
        self.world.upkeep(u32::MAX);
        let now = self.world.now;
        self.invocations.retain(|_, invocation| !invocation.has_passed(invocation.retention.result.max(MINUTE), now));
        self.check_live_rows();
        assert_eq!(self.world.rows(Table::Invocation), self.invocations.len());
        for (id, invocation) in &self.invocations {
            assert!(!invocation.has_passed(invocation.retention.journal, now) || self.world.journal(id).is_empty());
        }
        KEYS.iter().for_each(|key| self.check_workflow(key, true));
    }

    /// Ends everything, and checks that no row is left after the retentions.
    fn finish(mut self) {
        for key in KEYS {
            self.apply(Step::Run(
                key,
                Retention { result: MINUTE, journal: MINUTE, failure: 0 },
                ("x", 1),
                Ending::None,
            ));
        }
        for id in Vec::from_iter(self.invocations.keys().copied()) {
            self.end(id, Ending::Success);
        }
        self.apply(Step::Pass(2 * MINUTE));
        self.settle();
        self.world.upkeep(u32::MAX);
        let left = Vec::from_iter(self.world.stores[0].0.keys().map(|key| key.to_vec()));
        let mut marked = vec![Table::Term, Table::Name, Table::Unfinished, Table::Lineage];
        marked.extend((self.version >= 13).then_some(Table::Failed));
        assert_eq!(left, Vec::from_iter(marked.into_iter().map(|table| vec![table as u8])));
        assert_eq!(self.world.listed, BTreeMap::new());
    }
}

fn config() -> ProptestConfig {
    let config = ProptestConfig::default();
    // PROPTEST_RNG_SEED and PROPTEST_CASES select other histories.
    let rng_seed = if config.rng_seed == RngSeed::Random { RngSeed::Fixed(1) } else { config.rng_seed };
    ProptestConfig { rng_seed, ..config }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn the_store_has_the_live_rows_and_no_others(
        version in select(&[11, VERSION, VERSION][..]),
        steps in prop::collection::vec(step(), 1..80),
    ) {
        let world = World::at_version(1, version);
        let mut model = Model { world, invocations: BTreeMap::new(), workflows: BTreeMap::new(), count: 0, version };
        steps.into_iter().for_each(|step| model.apply(step));
        model.finish();
    }
}
