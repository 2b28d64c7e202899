//! The property of isolation: while one party misbehaves, no other is refused, and each of its calls is overtaken by
//! few.
//!
//! A seed chooses the party, what it does, and its targets. `ABIDE_TEST_SEED=N` repeats one with the test `more_seeds`.

use std::any::Any;
use std::cell::Cell;

use futures::FutureExt as _;
use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

/// The slots of a node if the noisy party ends its attempts, and if it does not. Only the second number has a reserve.
const SLOTS: (usize, usize) = (4, 1024);
/// The invocations of the noisy party that wait without a client.
const BACKLOG: usize = 300;
/// More than the ingress has connections.
const CALLS: usize = 260;
/// The noisy party has up to five turns before the quiet one, and meanwhile uses the slots of the other nodes too.
const OVERTAKEN_MAX: usize = 3 * SLOTS.0 * 6;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Party {
    Scope,
    Key,
    Handler,
    Deployment,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Misdeed {
    Floods,
    Hangs,
    Fails,
    IsLimited,
    IsPaused,
    SendsLargeBodies,
    SendsSlowBodies,
    SetsTimers,
    Abandons,
}

const PARTIES: [Party; 4] = [Party::Scope, Party::Key, Party::Handler, Party::Deployment];
const MISDEEDS: [Misdeed; 9] = {
    use Misdeed::*;
    [Floods, Hangs, Fails, IsLimited, IsPaused, SendsLargeBodies, SendsSlowBodies, SetsTimers, Abandons]
};

struct Trial {
    world: World,
    party: Party,
    misdeed: Misdeed,
    /// Whether the party takes its second form: a scope with many handlers, an exclusive key, or a handler with many
    /// keys.
    is_varied: bool,
}

impl Trial {
    /// Any 36 seeds in a row have each party with each misdeed.
    async fn run(seed: usize) {
        let party = PARTIES[seed % PARTIES.len()];
        let misdeed = MISDEEDS[seed % MISDEEDS.len()];
        let is_varied = StdRng::seed_from_u64(seed as u64).random();
        println!("seed {seed}: {party:?} {misdeed:?}, varied: {is_varied}");
        let slots = if Self::competes(misdeed) { SLOTS.0 } else { SLOTS.1 };
        let trial = Self { world: World::start(slots, LITTLE_ROOM).await, party, misdeed, is_varied };
        let _noise = trial.misbehave().await;
        trial.until_no_more_start().await;
        let quiet = async {
            for (number, target) in trial.quiet().iter().enumerate() {
                trial.check(number, target).await;
            }
        };
        tokio::join!(quiet, trial.send_large_bodies());
    }

    /// Whether the noisy party takes all slots, and frees them one by one.
    fn competes(misdeed: Misdeed) -> bool {
        matches!(misdeed, Misdeed::Floods | Misdeed::SetsTimers | Misdeed::Abandons)
    }

    fn noisy(&self, count: usize) -> impl Iterator<Item = Target> {
        (0..count).map(|number| match (self.party, self.is_varied) {
            (Party::Scope, false) => Target::scoped("noisy", "Job/h0"),
            (Party::Scope, true) => Target::scoped("noisy", format!("Job/h{}", number % 5)),
            (Party::Key, false) => Target::new("Page/hot/read"),
            (Party::Key, true) => Target::new("Page/hot/write"),
            (Party::Handler, false) => Target::new("Job/h0"),
            (Party::Handler, true) => Target::new(format!("Page/{number}/read")),
            (Party::Deployment, _) => Target::new(format!("Job/h{}", number % 5)),
        })
    }

    fn pattern(&self) -> String {
        match (self.party, self.is_varied) {
            (Party::Scope, _) => "noisy".to_owned(),
            (Party::Key, _) => "key:Page/hot".to_owned(),
            (Party::Handler, false) => "service:Job/h0".to_owned(),
            (Party::Handler, true) => "service:Page/read".to_owned(),
            (Party::Deployment, _) => format!("deployment:{}", self.world.shared),
        }
    }

    /// The parties that are closest to the noisy one, and one of another deployment in the partition of the key `hot`.
    fn quiet(&self) -> Vec<Target> {
        let mut quiet = match self.party {
            Party::Scope => vec![Target::scoped("quiet", "Job/h0"), Target::new("Job/h0")],
            Party::Key => vec![Target::new("Page/a/read"), Target::new("Page/b/write")],
            Party::Handler => vec![Target::new("Job/h1"), Target::new("Page/quiet/write")],
            Party::Deployment => Vec::new(),
        };
        quiet.extend(["Calm/work", "Alarm/hot/ring"].map(Target::new));
        quiet
    }

    /// Returns what keeps the clients of the noisy party connected.
    async fn misbehave(&self) -> Box<dyn Any> {
        let world = &self.world;
        let mut input = work("noisy", "hold");
        let mut query = "";
        match self.misdeed {
            Misdeed::Floods | Misdeed::Hangs | Misdeed::Abandons => {}
            Misdeed::Fails => input = work("noisy", "fail"),
            Misdeed::IsLimited => {
                let rule = json!({"limits": {"concurrency": 2}});
                world.rule(&self.pattern(), rule).await;
            }
            Misdeed::IsPaused => world.rule(&self.pattern(), json!({"paused": true})).await,
            Misdeed::SetsTimers => query = "?delay=1s",
            Misdeed::SendsLargeBodies => return Box::new(()),
            Misdeed::SendsSlowBodies => {
                let mut uploads = Vec::new();
                for target in self.noisy(CALLS) {
                    uploads.push(world.upload(&target, 256 << 10, 180 << 10).await);
                }
                return Box::new(uploads);
            }
        }
        world.send_all(self.noisy(BACKLOG), query, &input).await;
        if self.misdeed == Misdeed::Abandons {
            for _ in 0..3 {
                let before = world.accepted().await;
                let flood = world.flood(self.noisy(100), &input, HOUR);
                world.settle(&flood, before, 100).await;
            }
            return Box::new(());
        }
        let flood = world.flood(self.noisy(CALLS), &input, HOUR);
        world.settle(&flood, BACKLOG, CALLS).await;
        assert!(flood.statuses().contains(&429), "{:?}", flood.statuses());
        // It can still send.
        world.send_all(self.noisy(5), query, &input).await;
        Box::new(flood)
    }

    /// Attempts that start in free slots overtake no other call, so they must not be counted.
    async fn until_no_more_start(&self) {
        eventually("all that can start have started", async || {
            let before = self.world.starts().await.len();
            tokio::time::sleep(Duration::from_millis(300)).await;
            let query =
                "select count(*) as n from sys_invocation where blocked_by in ('capacity', 'service', 'commit')";
            let paced = self.world.cluster.query(0, query).await[0]["n"].clone();
            let is_paced = paced != 0 && self.misdeed == Misdeed::Hangs;
            require(!is_paced && before == self.world.starts().await.len(), paced)
        })
        .await;
    }

    /// Together, they need eight times the memory of the ingress. None is refused.
    async fn send_large_bodies(&self) {
        if self.misdeed == Misdeed::SendsLargeBodies {
            let input = json!({"who": "large", "padding": "x".repeat(1 << 20)});
            let send = async |target| self.world.send(&target, "", &input).await;
            join_all(self.noisy(64).map(send)).await;
        }
    }

    /// Makes a large call and a send of a quiet party.
    async fn check(&self, number: usize, target: &Target) {
        let world = &self.world;
        let who = format!("quiet {number}");
        let sleeps = u32::from(self.misdeed == Misdeed::SetsTimers);
        let input = json!({"who": who, "sleeps": sleeps, "padding": "x".repeat(100_000)});
        let before = world.accepted().await;
        let release = async {
            let is_accepted = async || require(before < world.accepted().await, before);
            eventually("the call is accepted", is_accepted).await;
            let accepted_at = world.starts().await.len();
            loop {
                let starts = world.starts().await;
                if let Some(at) = starts.iter().position(|start| *start == who) {
                    return count(&starts[accepted_at.min(at)..at], "noisy");
                }
                if Self::competes(self.misdeed) {
                    world.release_one().await
                } else {
                    tokio::time::sleep(Duration::from_millis(10)).await
                }
            }
        };
        let has_ended = Cell::new(false);
        let call = world.call(target, &input).inspect(|_| has_ended.set(true));
        let keep_releasing = async {
            let overtaken = release.await;
            // If the commit of its step is slow, the call is suspended, and needs a slot again.
            while Self::competes(self.misdeed) && !has_ended.get() {
                world.release_one().await;
            }
            overtaken
        };
        let (result, overtaken) = tokio::join!(call, keep_releasing);
        assert_eq!(result, json!(who));
        println!("{target:?} was overtaken by {overtaken}");
        assert!(overtaken <= OVERTAKEN_MAX, "{target:?}: {overtaken}");
        world.send(target, "?delay=1h", &json!({})).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limited_scope_hurts_no_other_party() {
    Trial::run(12).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flooded_key_hurts_no_other_party() {
    Trial::run(9).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_uploads_to_a_handler_hurt_no_other_party() {
    Trial::run(6).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn more_seeds() {
    let chosen = std::env::var("ABIDE_TEST_SEED").ok();
    let first = rand::random_range(0..1_000_000);
    let seeds = match chosen.map(|seed| seed.parse().unwrap()) {
        Some(seed) => seed..seed + 1,
        None => first..first + PARTIES.len() * MISDEEDS.len(),
    };
    for seed in seeds {
        Trial::run(seed).await;
    }
}
