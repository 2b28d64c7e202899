//! The subscriptions that cannot progress on this node.
//!
//! Each reader sets and clears causes through its [`Reporter`]. The node's status calls
//! [`Outages::list`].

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use abide_schema::Subscription;
use tokio::time::Instant;

/// Younger causes are not listed, so that a reconnection or a single failed session does not count.
const LISTED_AFTER: Duration = Duration::from_secs(5);

/// A subscription that cannot progress on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outage {
    /// The id of the subscription.
    pub subscription: String,
    /// `kafka://cluster/topic`.
    pub source: String,
    /// What prevents progress. The oldest cause, if there are several.
    pub reason: String,
    /// For how long.
    pub age: Duration,
}

/// The partitions of its topic that the consumer of one node holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Share {
    /// The consumer group.
    pub group: String,
    /// The number of its partitions.
    pub held: u32,
    /// The number of all partitions of the topic; 0 if it does not know them.
    pub total: u32,
}

/// A handle to the outages of one node. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct Outages {
    reports: Arc<Mutex<Vec<Weak<Report>>>>,
}

impl Outages {
    /// The outages that have lasted for some seconds, one for each subscription.
    pub fn list(&self) -> Vec<Outage> {
        let reports = lock(&self.reports);
        let reports = reports.iter().filter_map(Weak::upgrade);
        let mut outages: Vec<_> = reports.filter_map(|report| report.outage()).collect();
        outages.sort_by(|one, other| one.subscription.cmp(&other.subscription));
        outages.dedup_by(|one, other| one.subscription == other.subscription);
        outages
    }

    /// The ID and the share of each subscription whose consumer works, and is not in a rebalance.
    pub fn shares(&self) -> Vec<(String, Share)> {
        let reports = lock(&self.reports);
        let reports = reports.iter().filter_map(Weak::upgrade);
        reports.filter_map(|report| Some((report.subscription.clone(), lock(&report.share).clone()?))).collect()
    }

    /// Creates the reporter of a subscription.
    pub(crate) fn reporter(&self, subscription: &Subscription) -> Reporter {
        let report = Arc::new(Report {
            subscription: subscription.id.to_string(),
            source: subscription.source(),
            causes: Mutex::default(),
            share: Mutex::default(),
        });
        let mut reports = lock(&self.reports);
        reports.retain(|report| report.strong_count() > 0);
        reports.push(Arc::downgrade(&report));
        Reporter(report)
    }
}

/// What an outage is about. Causes begin and end independently.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    /// The Kafka client cannot read.
    Client,
    /// A record blocks this partition.
    Blocked(i32),
}

/// Reports the outages of one subscription. Dropping it ends them.
pub(crate) struct Reporter(Arc<Report>);

impl Reporter {
    /// Begins a cause, or changes its reason and keeps its age.
    pub(crate) fn set(&self, cause: Cause, reason: String) {
        let mut causes = lock(&self.0.causes);
        let since = causes.get(&cause).map_or_else(Instant::now, |(since, _)| *since);
        causes.insert(cause, (since, reason));
    }

    pub(crate) fn set_share(&self, share: Option<Share>) {
        *lock(&self.0.share) = share;
    }

    /// Ends a cause.
    pub(crate) fn clear(&self, cause: Cause) {
        lock(&self.0.causes).remove(&cause);
    }
}

#[derive(Debug)]
struct Report {
    subscription: String,
    source: String,
    /// The beginning and the reason of each cause.
    causes: Mutex<BTreeMap<Cause, (Instant, String)>>,
    share: Mutex<Option<Share>>,
}

impl Report {
    fn outage(&self) -> Option<Outage> {
        let causes = lock(&self.causes);
        let (since, reason) = causes.values().min_by_key(|(since, _)| *since)?;
        let age = since.elapsed();
        (age >= LISTED_AFTER).then(|| Outage {
            subscription: self.subscription.clone(),
            source: self.source.clone(),
            reason: reason.clone(),
            age,
        })
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use abide_types::SubscriptionId;

    use super::*;

    fn reporter(outages: &Outages) -> Reporter {
        outages.reporter(&Subscription {
            id: SubscriptionId(7),
            cluster: "k".to_owned(),
            topic: "orders".to_owned(),
            service: "Cart".to_owned(),
            handler: "add".to_owned(),
            options: BTreeMap::new(),
            created_at: None,
        })
    }

    fn let_time_pass(reporter: &Reporter) {
        for (since, _) in lock(&reporter.0.causes).values_mut() {
            *since -= LISTED_AFTER;
        }
    }

    fn reasons(outages: &Outages) -> Vec<String> {
        outages.list().into_iter().map(|outage| outage.reason).collect()
    }

    #[test]
    fn an_outage_is_listed_while_a_lasting_cause_exists() {
        let outages = Outages::default();
        let reporter = reporter(&outages);
        reporter.set(Cause::Client, "refused".to_owned());
        assert_eq!(outages.list(), []);
        let_time_pass(&reporter);
        reporter.set(Cause::Client, "timed out".to_owned());
        reporter.set(Cause::Blocked(1), "blocked".to_owned());
        assert_eq!(reasons(&outages), ["timed out"]);
        let_time_pass(&reporter);
        reporter.clear(Cause::Client);
        assert_eq!(reasons(&outages), ["blocked"]);
        drop(reporter);
        assert_eq!(outages.list(), []);
    }
}
