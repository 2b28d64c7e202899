//! The leases of the instances that are registered in the partition.
//!
//! Each instance sends heartbeats. Without one, its lease ends, and the leader proposes to remove it. After a change of
//! leader, all leases start again. Start at [`Leases::expire`].

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use abide_clock::Instant;
use abide_state_machine::keys::{self, Table};
use abide_state_machine::proto::{self as state, ChangeInstances, RemovedInstance};
use abide_state_machine::{Store, StoreError};
use prost::Message as _;

/// The pause between two searches for silent instances.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// If most instances of a service are silent, the network is a likelier cause than the instances. They then stay listed
/// for this time after the end of their leases.
const PRESERVED: Duration = Duration::from_secs(600);
/// An instance counts as silent after this share of a lease, in which it has missed a heartbeat.
///
/// A common outage is thus recognized before the first lease ends. Instances that fall silent together reach the ends of
/// their leases one by one, because their last heartbeats were up to a third of a lease apart.
const SILENT_AFTER: f64 = 0.5;
/// After a common outage, instances also return one by one. The remaining ones stay listed for this share of a lease
/// after most have returned.
const RETURN_TIME: f64 = 0.4;
/// The minimum number of instances for which a service keeps its silent ones listed. A smaller service loses them when
/// their leases end, because two instances can well fail together.
const PRESERVED_MIN: usize = 3;

/// The leases of all instances, by service and id.
#[derive(Default)]
pub(crate) struct Leases {
    services: BTreeMap<String, Service>,
    next_check: Option<Instant>,
}

#[derive(Default)]
struct Service {
    instances: BTreeMap<String, Lease>,
    /// Until when silent instances stay listed.
    preserves_until: Option<Instant>,
}

struct Lease {
    /// Identifies the registration, so that a removal does not affect a later registration with the same ID.
    position: u64,
    term: Duration,
    heartbeat: Instant,
}

impl Lease {
    fn is_silent_for(&self, time: Duration, now: Instant) -> bool {
        time < now.saturating_duration_since(self.heartbeat)
    }
}

impl Leases {
    /// Reads the instances. Their leases start now.
    pub(crate) fn load(store: &dyn Store, now: Instant) -> Result<Self, StoreError> {
        let mut leases = Self::default();
        let range = (keys::table_start(Table::Instance), keys::table_end(Table::Instance));
        store.scan(&range.0, &range.1, &mut |key, value| {
            if let Some((service, _)) = keys::parse_instance(key)
                && let Ok(instance) = state::Instance::decode(value.clone())
            {
                leases.register(service.to_owned(), &instance, now);
            }
            ControlFlow::Continue(())
        })?;
        Ok(leases)
    }

    /// Starts the lease of an instance.
    pub(crate) fn register(&mut self, service: String, instance: &state::Instance, now: Instant) {
        let lease = Lease { position: instance.position, term: instance.lease(), heartbeat: now };
        let service = self.services.entry(service).or_default();
        service.instances.insert(instance.id.clone(), lease);
        self.next_check.get_or_insert(now + CHECK_INTERVAL);
    }

    pub(crate) fn remove(&mut self, service: &str, id: &str) {
        if let Some(found) = self.services.get_mut(service) {
            found.instances.remove(id);
            if found.instances.is_empty() {
                self.services.remove(service);
            }
        }
    }

    /// Records a heartbeat, and returns the term of the lease. `None` if the instance is not registered.
    pub(crate) fn renew(&mut self, service: &str, id: &str, now: Instant) -> Option<Duration> {
        let lease = self.services.get_mut(service)?.instances.get_mut(id)?;
        lease.heartbeat = now;
        Some(lease.term)
    }

    /// The time since the last heartbeat of an instance. `None` if it is not registered.
    pub(crate) fn silence(&self, service: &str, id: &str, now: Instant) -> Option<Duration> {
        let lease = self.services.get(service)?.instances.get(id)?;
        Some(now.saturating_duration_since(lease.heartbeat))
    }

    /// The command that removes an instance. `None` if it is not registered.
    pub(crate) fn removal(&self, service: &str, id: &str) -> Option<ChangeInstances> {
        let lease = self.services.get(service)?.instances.get(id)?;
        Some(removal(service, [(id, lease.position)]))
    }

    /// When to look for silent instances again.
    pub(crate) fn next_check(&self) -> Option<Instant> {
        self.next_check
    }

    /// Returns the commands that remove the instances whose leases have ended, if a check is due.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<ChangeInstances> {
        if self.next_check.is_none_or(|next| now < next) {
            return Vec::new();
        }
        let services = self.services.iter_mut();
        let expired = services.filter_map(|(name, service)| service.expire(name, now));
        let expired = expired.collect();
        self.next_check = (!self.services.is_empty()).then_some(now + CHECK_INTERVAL);
        expired
    }
}

impl Service {
    fn expire(&mut self, name: &str, now: Instant) -> Option<ChangeInstances> {
        let silent = self.instances.values();
        let silent = silent.filter(|lease| lease.is_silent_for(lease.term.mul_f64(SILENT_AFTER), now)).count();
        let all = self.instances.len();
        let has_expired = self.instances.values().any(|lease| lease.is_silent_for(lease.term, now));
        let most_are_silent = has_expired && all >= PRESERVED_MIN && all < 2 * silent;
        let preserved = self.preserves_until.is_some_and(|until| now < until);
        if most_are_silent && !preserved {
            tracing::warn!(service = name, silent, all, "keeps silent instances, because most of them are silent");
        }
        if most_are_silent {
            let longest = self.instances.values().map(|lease| lease.term).max();
            self.preserves_until = longest.map(|term| now + term.mul_f64(RETURN_TIME));
        }
        let preserves = most_are_silent || preserved;
        let patience = if preserves { PRESERVED } else { Duration::ZERO };
        let expired = self.instances.iter();
        let expired = expired.filter(|(_, lease)| lease.is_silent_for(lease.term + patience, now));
        let expired: Vec<_> = expired.map(|(id, lease)| (id.as_str(), lease.position)).collect();
        (!expired.is_empty()).then(|| removal(name, expired))
    }
}

fn removal<'a>(service: &str, instances: impl IntoIterator<Item = (&'a str, u64)>) -> ChangeInstances {
    let remove = instances.into_iter().map(|(id, position)| RemovedInstance { id: id.to_owned(), position });
    ChangeInstances { service: service.to_owned(), register: None, remove: remove.collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Leases of instances that sent their last heartbeats at these seconds.
    fn leases(start: Instant, heartbeats: &[u64]) -> Leases {
        let mut leases = Leases::default();
        for (index, second) in heartbeats.iter().enumerate() {
            let at = start + Duration::from_secs(*second);
            let instance = state::Instance { id: index.to_string(), position: 7, ..Default::default() };
            leases.register("s".to_owned(), &instance, at);
        }
        leases
    }

    /// The instances that expire at a second.
    fn expired(leases: &mut Leases, start: Instant, second: u64) -> Vec<String> {
        let commands = leases.expire(start + Duration::from_secs(second));
        let removed = commands.into_iter().flat_map(|command| command.remove);
        removed.map(|removed| removed.id).collect()
    }

    #[test]
    fn a_silent_instance_is_removed_after_its_lease() {
        let start = abide_clock::now();
        let mut leases = leases(start, &[0, 0]);
        assert_eq!(leases.renew("s", "1", start + Duration::from_secs(20)), Some(Duration::from_secs(30)));
        assert_eq!(leases.renew("s", "2", start), None);
        let silence = leases.silence("s", "1", start + Duration::from_secs(25));
        assert_eq!(silence, Some(Duration::from_secs(5)));
        assert!(expired(&mut leases, start, 30).is_empty());
        assert_eq!(expired(&mut leases, start, 32), ["0"]);
        leases.remove("s", "0");
        leases.remove("s", "1");
        assert!(expired(&mut leases, start, 60).is_empty());
        assert_eq!(leases.next_check(), None);
    }

    #[test]
    fn each_instance_has_the_lease_of_its_registration() {
        let start = abide_clock::now();
        let mut leases = leases(start, &[0]);
        let instance = state::Instance { id: "long".to_owned(), lease_seconds: Some(90), ..Default::default() };
        leases.register("s".to_owned(), &instance, start);
        assert_eq!(leases.renew("s", "long", start), Some(Duration::from_secs(90)));
        assert_eq!(expired(&mut leases, start, 89), ["0"]);
        assert_eq!(expired(&mut leases, start, 91), ["0", "long"]);
    }

    #[test]
    fn instances_stay_listed_while_most_of_them_are_silent() {
        let start = abide_clock::now();
        let mut leases = leases(start, &[0, 0, 40]);
        assert!(expired(&mut leases, start, 45).is_empty());
        leases.renew("s", "1", start + Duration::from_secs(46));
        assert!(expired(&mut leases, start, 47).is_empty());
        leases.renew("s", "2", start + Duration::from_secs(50));
        assert_eq!(expired(&mut leases, start, 58), ["0"]);
        // Not forever.
        assert_eq!(expired(&mut leases, start, 700).len(), 3);
    }

    #[test]
    fn instances_that_fall_silent_and_return_one_by_one_stay_listed() {
        let start = abide_clock::now();
        let mut leases = leases(start, &[0, 2, 4, 6, 8]);
        for second in 10..130 {
            if second >= 100 && second % 2 == 0 {
                let id = (second % 10 / 2).to_string();
                leases.renew("s", &id, start + Duration::from_secs(second));
            }
            assert!(expired(&mut leases, start, second).is_empty(), "{second}");
        }
    }
}
