//! Tests the judgement as a classifier of generated traffic, and its texts with examples.

#![allow(clippy::unwrap_used, reason = "tests")]

use abide_types::Timestamp;
use expect_test::expect;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::{RampPlan, Side};

/// The ramp is judged once a second.
const STAGE_SECONDS: u64 = 30;
const SECONDS_MAX: u64 = 400;

fn ramp(steps: &[u8]) -> Ramp {
    Ramp {
        plan: RampPlan { steps: steps.to_vec(), every: Duration::from_secs(STAGE_SECONDS), invocations_min: 0 },
        step: 0,
        started_at: Timestamp(0),
        step_at: Timestamp(0),
        earlier_at: Vec::new(),
    }
}

/// What becomes of an invocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Succeeds,
    SucceedsAfterRetry,
    Fails,
    RetriesForever,
    Hangs,
    IsCancelled,
    IsHeld,
    WaitsForKey,
}

impl Fate {
    /// `count` such invocations, `seconds` after their start.
    fn ramp_counts(self, count: u64, seconds: u64, patience: Duration) -> RampCounts {
        let of = |fates: &[Self]| count * u64::from(fates.contains(&self));
        let succeeded = of(&[Self::Succeeds, Self::SucceedsAfterRetry]);
        let unfinished = of(&[Self::RetriesForever, Self::Hangs]);
        RampCounts {
            attempted: count,
            failing: of(&[Self::SucceedsAfterRetry, Self::Fails, Self::RetriesForever]),
            succeeded,
            failed: of(&[Self::Fails]),
            interrupted: of(&[Self::IsCancelled]),
            held: of(&[Self::IsHeld]),
            queued: of(&[Self::WaitsForKey]),
            unfinished,
            hanging: unfinished * u64::from(patience.as_secs() <= seconds),
            succeeded_ms: succeeded * seconds * 1000,
            oldest_ms: unfinished.min(1) * seconds * 1000,
        }
    }
}

struct Handler {
    name: String,
    percent: u32,
    /// The probability of another fate than success, on both sides.
    trouble: f64,
    seconds_max: u64,
}

struct Call {
    handler: usize,
    stage: usize,
    side: Side,
    fate: Fate,
    at: u64,
    seconds: u64,
}

/// A ramp under generated traffic.
struct Trial {
    random: SmallRng,
    ramp: Ramp,
    handlers: Vec<Handler>,
    /// The fate of all calls of the first handler at the candidate, and their number so far.
    defect: Option<Fate>,
    defective_calls: u64,
    /// In this time, half of the calls fail on both sides.
    outage: std::ops::Range<u64>,
    open: Vec<Call>,
    ended: Evidence,
}

impl Trial {
    fn new(seed: u64, defect: Option<Fate>) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let count_max = *[3, 10, 50].choose(&mut random).unwrap();
        let count = random.random_range(1..=count_max);
        let background = *[0.0, 0.02, 0.1, 0.4].choose(&mut random).unwrap();
        let handlers = (0..count).map(|number| Handler {
            name: format!("S/h{number}"),
            percent: 1,
            trouble: background * random.random::<f64>(),
            seconds_max: *[0, 0, 0, 2, 20].choose(&mut random).unwrap(),
        });
        let mut handlers: Vec<_> = handlers.collect();
        let popular = random.random_range(0..count)..count;
        for _ in count..100 {
            handlers[random.random_range(popular.clone())].percent += 1;
        }
        let plans = [&[50, 100][..], &[5, 25, 100], &[1, 10, 50, 100], &[25, 90, 100]];
        let outage = random.random_range(0..SECONDS_MAX);
        Self {
            ramp: ramp(plans.choose(&mut random).unwrap()),
            random,
            handlers,
            defect,
            defective_calls: 0,
            outage: outage..outage + 10,
            open: Vec::new(),
            ended: Evidence::default(),
        }
    }

    /// The judgement that promotes or rolls back. `None` if the ramp still waits in the end.
    fn run(&mut self) -> Option<Judgement> {
        let rate = *[2, 10, 40].choose(&mut self.random).unwrap();
        let mut due = STAGE_SECONDS;
        for now in 0..SECONDS_MAX {
            (0..rate).for_each(|_| self.call(now));
            match self.evidence(now).judge(&self.ramp) {
                worse @ Judgement::Worse(_) => return Some(worse),
                sound @ Judgement::Sound(_) if due <= now => {
                    self.ramp.step += 1;
                    due = now + STAGE_SECONDS;
                    if self.ramp.percent() == 100 {
                        return Some(sound);
                    }
                }
                _ => {}
            }
        }
        None
    }

    fn call(&mut self, at: u64) {
        use Fate::*;
        let random = &mut self.random;
        let mut sum = 0;
        let drawn = random.random_range(0..100);
        let handler = self.handlers.iter().position(|handler| {
            sum += handler.percent;
            drawn < sum
        });
        let handler = handler.unwrap();
        let side = if random.random_ratio(self.ramp.percent().into(), 100) { Side::Candidate } else { Side::Current };
        let troubles =
            [Fails, Fails, Fails, SucceedsAfterRetry, SucceedsAfterRetry, RetriesForever, Hangs, IsCancelled];
        let defect = self.defect.filter(|_| handler == 0 && side == Side::Candidate);
        self.defective_calls += u64::from(defect.is_some());
        let fate = match defect {
            Some(defect) => defect,
            None if self.outage.contains(&at) && random.random() => Fails,
            None if random.random_bool(self.handlers[handler].trouble) => *troubles.choose(random).unwrap(),
            None => Succeeds,
        };
        let seconds = random.random_range(0..=self.handlers[handler].seconds_max);
        self.open.push(Call { handler, stage: self.ramp.step, side, fate, at, seconds });
    }

    fn evidence(&mut self, now: u64) -> Evidence {
        let mut all = self.ended.clone();
        let patience: Vec<_> = self.handlers.iter().map(|handler| all.patience(&handler.name, &self.ramp)).collect();
        self.open.retain(|call| {
            let name = &self.handlers[call.handler].name;
            let age = now - call.at;
            let fate = if age < call.seconds { Fate::Hangs } else { call.fate };
            let ramp_counts = fate.ramp_counts(1, age, patience[call.handler]);
            all.add(name.clone(), call.stage, call.side, ramp_counts);
            if ramp_counts.unfinished == 0 {
                self.ended.add(name.clone(), call.stage, call.side, ramp_counts);
            }
            ramp_counts.unfinished > 0
        });
        all
    }
}

#[test]
fn a_candidate_with_one_broken_handler_is_never_promoted_after_ten_calls() {
    let mut exposed = 0;
    let mut named = 0;
    for (seed, defect) in (0..300).zip([Fate::Fails, Fate::RetriesForever, Fate::Hangs].into_iter().cycle()) {
        let mut trial = Trial::new(seed, Some(defect));
        let judgement = trial.run();
        if trial.defective_calls >= 10 || matches!(judgement, Some(Judgement::Worse(_))) {
            assert!(!matches!(judgement, Some(Judgement::Sound(_))), "seed {seed}: {judgement:?}");
            exposed += 1;
            named += u32::from(matches!(judgement, Some(Judgement::Worse(reason)) if reason.starts_with("S/h0 ")));
        }
    }
    println!("{named} of {exposed} were rolled back, naming the handler");
    assert!(exposed >= 150 && exposed * 8 <= named * 10);
}

#[test]
fn an_equal_candidate_is_rolled_back_in_fewer_than_one_of_100_ramps() {
    let mut promoted = 0;
    let mut rolled_back = Vec::new();
    for seed in 0..600 {
        match Trial::new(seed, None).run() {
            Some(Judgement::Worse(reason)) => rolled_back.push((seed, reason)),
            ended => promoted += u32::from(ended.is_some()),
        }
    }
    println!("{promoted} were promoted; rolled back: {rolled_back:#?}");
    // A classifier that always waits would never be wrong.
    assert!(rolled_back.len() < 6 && promoted >= 540);
}

#[test]
fn each_judgement_states_its_evidence() {
    use Fate::*;
    // For each stage: the calls at the candidate and at the current deployment.
    let judge = |seconds, stages: &[[(u64, Fate); 2]]| {
        let mut evidence = Evidence::default();
        let mut ramp = ramp(&[5, 50, 100]);
        for (stage, both) in stages.iter().enumerate() {
            ramp.step = stage;
            for ((count, fate), side) in both.iter().zip([Side::Candidate, Side::Current]) {
                evidence.add("S/h".to_owned(), stage, side, fate.ramp_counts(*count, seconds, ramp.plan.every));
            }
        }
        format!("{:?}", evidence.judge(&ramp))
    };
    let good = [(1000, Succeeds), (19_000, Succeeds)];
    let judgements = [
        judge(0, &[]),
        judge(0, &[good]),
        judge(0, &[[(30, IsCancelled), (30, Hangs)]]),
        judge(0, &[[(30, IsCancelled), (30, Succeeds)]]),
        judge(0, &[[(4, Fails), (400, Succeeds)]]),
        judge(0, &[[(10, Fails), (10, SucceedsAfterRetry)]]),
        judge(0, &[[(20, RetriesForever), (20, Hangs)]]),
        judge(0, &[[(20, Fails), (400, Fails)]]),
        judge(5, &[[(48, Hangs), (52, Succeeds)]]),
        judge(40, &[[(48, Hangs), (52, Succeeds)]]),
        judge(5, &[[(48, Hangs), (52, Hangs)]]),
        judge(40, &[[(48, Hangs), (52, Hangs)]]),
        judge(40, &[[(48, Hangs), (0, Succeeds)]]),
        judge(0, &[[(20, Fails), (0, Succeeds)]]),
        judge(0, &[good, [(20, Fails), (20, Succeeds)]]),
        judge(0, &[good, [(900, Fails), (900, Fails)]]),
    ];
    expect![[r#"
        Sound("the candidate has had no invocations to judge, so it is untested")
        Sound("candidate: 1000 of 1000 succeeded; current deployment: 19000 of 19000 succeeded")
        Sound("the candidate has had no invocations to judge, so it is untested")
        Doubtful("S/h was interrupted in every invocation at the candidate (candidate: 0 of 0 succeeded, 30 more interrupted; current deployment: 30 of 30 succeeded)")
        Doubtful("S/h has not succeeded at the candidate (candidate: 0 of 4 succeeded, 4 failed; current deployment: 400 of 400 succeeded)")
        Worse("S/h fails more often (candidate: 0 of 10 succeeded, 10 failed; current deployment: 10 of 10 succeeded, 10 had failed attempts)")
        Worse("S/h fails more often (candidate: 0 of 20 succeeded, 20 had failed attempts, 20 in progress; current deployment: 0 of 20 succeeded, 20 in progress)")
        Doubtful("S/h has not succeeded at the candidate (candidate: 0 of 20 succeeded, 20 failed; current deployment: 0 of 400 succeeded, 400 failed)")
        Doubtful("S/h has not succeeded at the candidate (candidate: 0 of 48 succeeded, 48 in progress; current deployment: 52 of 52 succeeded)")
        Worse("S/h hangs more often (candidate: 0 of 48 succeeded, 48 overdue; current deployment: 52 of 52 succeeded)")
        Doubtful("S/h has not succeeded at the candidate (candidate: 0 of 48 succeeded, 48 in progress; current deployment: 0 of 52 succeeded, 52 in progress)")
        Sound("candidate: 0 of 48 succeeded, 48 overdue; current deployment: 0 of 52 succeeded, 52 overdue; untested: 1 of the 1 called handlers had no success at the candidate")
        Doubtful("S/h has not succeeded at the candidate (candidate: 0 of 48 succeeded, 48 overdue; current deployment: 0 of 0 succeeded)")
        Worse("S/h fails in most invocations (candidate: 0 of 20 succeeded, 20 failed; current deployment: 0 of 0 succeeded)")
        Worse("S/h fails more often in this stage (candidate: 0 of 20 succeeded, 20 failed; current deployment: 20 of 20 succeeded)")
        Doubtful("S/h has not succeeded at the candidate in this stage (candidate: 0 of 900 succeeded, 900 failed; current deployment: 0 of 900 succeeded, 900 failed)")"#]].assert_eq(&judgements.join("\n"));
}

#[test]
fn invocations_that_are_kept_from_completing_hold_a_ramp_without_ending_it() {
    use Fate::*;
    // Both sides have had `earlier` successes before the given invocations.
    let judge = |earlier, at_candidate, at_current| {
        let mut evidence = Evidence::default();
        let ramp = ramp(&[50, 100]);
        for (side, later) in [(Side::Candidate, at_candidate), (Side::Current, at_current)] {
            for (count, fate) in [(earlier, Succeeds), later] {
                let ramp_counts = RampCounts {
                    attempted: if fate == WaitsForKey { 0 } else { count },
                    ..fate.ramp_counts(count, 100, ramp.plan.every)
                };
                evidence.add("S/h".to_owned(), 0, side, ramp_counts);
            }
        }
        format!("{:?}", evidence.judge(&ramp))
    };
    let judgements = [
        judge(20, (40, IsHeld), (40, Succeeds)),
        judge(20, (5, IsHeld), (5, Succeeds)),
        judge(0, (1, IsHeld), (1, IsHeld)),
        judge(20, (40, IsHeld), (40, IsHeld)),
        judge(20, (10, IsCancelled), (10, Succeeds)),
        judge(20, (10, WaitsForKey), (10, Succeeds)),
        // A limit that delays a few invocations of both sides hides little.
        judge(200, (10, IsHeld), (10, IsHeld)),
    ];
    expect![[r#"
        Doubtful("S/h is kept from running at the candidate (candidate: 20 of 20 succeeded, 40 more paused or waiting under a rule; current deployment: 60 of 60 succeeded)")
        Doubtful("S/h is kept from running at the candidate (candidate: 20 of 20 succeeded, 5 more paused or waiting under a rule; current deployment: 25 of 25 succeeded)")
        Doubtful("S/h is kept from running at the candidate (candidate: 0 of 0 succeeded, 1 more paused or waiting under a rule; current deployment: 0 of 0 succeeded, 1 more paused or waiting under a rule)")
        Doubtful("S/h is kept from running at the candidate (candidate: 20 of 20 succeeded, 40 more paused or waiting under a rule; current deployment: 20 of 20 succeeded, 40 more paused or waiting under a rule)")
        Doubtful("S/h completes less often (candidate: 20 of 20 succeeded, 10 more interrupted; current deployment: 30 of 30 succeeded)")
        Doubtful("S/h completes less often (candidate: 20 of 20 succeeded, 10 more waiting for their key; current deployment: 30 of 30 succeeded)")
        Sound("candidate: 200 of 200 succeeded, 10 more paused or waiting under a rule; current deployment: 200 of 200 succeeded, 10 more paused or waiting under a rule")"#]].assert_eq(&judgements.join("\n"));
}
