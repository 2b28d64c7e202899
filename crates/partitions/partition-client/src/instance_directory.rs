//! The instances of services, as this node knows them.
//!
//! While a service has subscribers, one task follows the leader of its partition. Subscribers first receive all
//! instances and then the changes. Start at [`InstanceDirectory::subscribe`].

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use abide_pacing::Backoff;
use abide_rpc::proto::partition::{InstanceChange, InstancesPosition};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::{broadcast, watch};
use tokio_util::task::AbortOnDropHandle;

use crate::PartitionClient;
use crate::instances::Instance;
use crate::scan::ScanError;

/// The number of updates by which a subscriber may fall behind. Beyond that, it receives all instances again.
const UPDATES_MAX: usize = 64;
/// The shortest time between two updates. When many instances register at once, each subscriber would otherwise receive
/// a message about each of them.
const UPDATE_INTERVAL: Duration = Duration::from_millis(100);
/// The first and the longest pause after an error.
const RETRY_AFTER: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

/// Follows the instances of services. Cheap to clone.
#[derive(Clone)]
pub struct InstanceDirectory {
    partitions: PartitionClient,
    services: Arc<Mutex<HashMap<String, Weak<Service>>>>,
}

/// A serialized message that is created once and shared by all subscribers.
#[derive(Debug, Default)]
pub struct SharedText(OnceLock<Bytes>);

impl SharedText {
    /// Returns the text. Only the first call runs `create`.
    pub fn get_or_create(&self, create: impl FnOnce() -> Bytes) -> Bytes {
        self.0.get_or_init(create).clone()
    }
}

/// All instances of a service.
#[derive(Debug, Default)]
pub struct InstanceList {
    /// Ordered by id.
    pub instances: Vec<Arc<Instance>>,
    /// The message for subscribers.
    pub text: SharedText,
}

/// The changes among the instances of a service.
#[derive(Debug, Default)]
pub struct InstanceUpdate {
    /// New instances, and those that have registered again.
    pub registered: Vec<Arc<Instance>>,
    /// The ids of the instances that were removed.
    pub removed: Vec<String>,
    /// The message for subscribers.
    pub text: SharedText,
}

/// What a subscriber receives.
#[derive(Debug, Clone)]
pub enum Event {
    /// All instances. Replaces what the subscriber knows.
    All(Arc<InstanceList>),
    /// A change.
    Update(Arc<InstanceUpdate>),
}

/// A service with subscribers.
struct Service {
    state: Mutex<State>,
    is_loaded: watch::Sender<bool>,
    _follow: AbortOnDropHandle<()>,
}

struct State {
    list: Arc<InstanceList>,
    updates: broadcast::Sender<Arc<InstanceUpdate>>,
}

/// Receives the instances of a service.
pub struct Subscription {
    service: Arc<Service>,
    /// `None` until the subscriber has received all instances.
    updates: Option<broadcast::Receiver<Arc<InstanceUpdate>>>,
}

impl InstanceDirectory {
    /// Creates a directory without subscribers.
    pub fn new(partitions: PartitionClient) -> Self {
        Self { partitions, services: Arc::default() }
    }

    /// Subscribes to the instances of a service. Must be called on a tokio runtime.
    pub fn subscribe(&self, service: &str) -> Subscription {
        let mut services = self.services.lock();
        let known = services.get(service).and_then(Weak::upgrade);
        let known = known.unwrap_or_else(|| {
            services.retain(|_, service| service.strong_count() > 0);
            let started = Service::start(self.partitions.clone(), service.to_owned());
            services.insert(service.to_owned(), Arc::downgrade(&started));
            started
        });
        Subscription { service: known, updates: None }
    }
}

impl Subscription {
    /// Waits for the next event. The first event has all instances. So does the next event after the subscriber has
    /// fallen too far behind.
    pub async fn next(&mut self) -> Event {
        loop {
            let Some(updates) = &mut self.updates else {
                let mut is_loaded = self.service.is_loaded.subscribe();
                // The sender exists as long as the service.
                let _ = is_loaded.wait_for(|is_loaded| *is_loaded).await;
                let state = self.service.state.lock();
                self.updates = Some(state.updates.subscribe());
                return Event::All(Arc::clone(&state.list));
            };
            match updates.recv().await {
                Ok(update) => return Event::Update(update),
                Err(_missed) => self.updates = None,
            }
        }
    }

    /// The instances as known at present. Empty before the first event.
    pub fn list(&self) -> Arc<InstanceList> {
        Arc::clone(&self.service.state.lock().list)
    }
}

impl Service {
    fn start(partitions: PartitionClient, name: String) -> Arc<Self> {
        Arc::new_cyclic(|service| {
            let following = follow(partitions, name, Weak::clone(service));
            Self {
                state: Mutex::new(State { list: Arc::default(), updates: broadcast::Sender::new(UPDATES_MAX) }),
                is_loaded: watch::Sender::new(false),
                _follow: AbortOnDropHandle::new(tokio::spawn(following)),
            }
        })
    }

    /// Replaces all instances.
    fn load(&self, instances: Vec<Arc<Instance>>) {
        let mut state = self.state.lock();
        let update = difference(&state.list.instances, &instances);
        state.publish(instances, update);
        self.is_loaded.send_replace(true);
    }

    fn apply(&self, changes: Vec<InstanceChange>) -> Result<(), prost::DecodeError> {
        // Of several changes of an instance, the last one counts.
        let mut last = BTreeMap::new();
        for change in changes {
            let instance =
                if change.instance.is_empty() { None } else { Some(Arc::new(Instance::decode(change.instance)?)) };
            last.insert(change.id, instance);
        }
        let mut state = self.state.lock();
        let mut instances = state.list.instances.clone();
        let mut update = InstanceUpdate::default();
        for (id, instance) in last {
            let place = instances.binary_search_by(|known| known.id.cmp(&id));
            match (instance, place) {
                // The list was read after this change, and already contains it.
                (Some(instance), Ok(place)) if instance.position <= instances[place].position => {}
                (Some(instance), place) => {
                    match place {
                        Ok(place) => instances[place] = Arc::clone(&instance),
                        Err(place) => instances.insert(place, Arc::clone(&instance)),
                    }
                    update.registered.push(instance);
                }
                (None, Ok(place)) => {
                    instances.remove(place);
                    update.removed.push(id);
                }
                (None, Err(_)) => {}
            }
        }
        state.publish(instances, update);
        Ok(())
    }
}

impl State {
    fn publish(&mut self, instances: Vec<Arc<Instance>>, update: InstanceUpdate) {
        if update.registered.is_empty() && update.removed.is_empty() {
            return;
        }
        self.list = Arc::new(InstanceList { instances, text: SharedText::default() });
        // Fails only without subscribers.
        let _ = self.updates.send(Arc::new(update));
    }
}

/// What has changed between two lists that are ordered by id.
fn difference(before: &[Arc<Instance>], after: &[Arc<Instance>]) -> InstanceUpdate {
    let find = |list: &[Arc<Instance>], id: &str| {
        let place = list.binary_search_by(|known| known.id.as_str().cmp(id));
        place.ok().map(|place| list[place].position)
    };
    let registered = after.iter().filter(|instance| find(before, &instance.id) != Some(instance.position)).cloned();
    let removed =
        before.iter().filter(|instance| find(after, &instance.id).is_none()).map(|instance| instance.id.clone());
    InstanceUpdate { registered: registered.collect(), removed: removed.collect(), text: SharedText::default() }
}

/// Keeps the instances of a service up to date. Dropping the service aborts this task.
async fn follow(partitions: PartitionClient, name: String, service: Weak<Service>) {
    let mut known = InstancesPosition::default();
    let mut backoff = RETRY_AFTER;
    loop {
        match update(&partitions, &name, &service, known).await {
            Ok(position) => {
                known = position;
                backoff.reset();
                // The changes during this pause arrive together in the next update.
                abide_clock::sleep(UPDATE_INTERVAL).await;
            }
            Err(error) => {
                tracing::debug!(service = name, %error, "cannot follow the instances of a service");
                known = InstancesPosition::default();
                backoff.wait().await;
            }
        }
    }
}

/// Waits for changes after `known` and applies them. Returns their position.
async fn update(
    partitions: &PartitionClient,
    name: &str,
    service: &Weak<Service>,
    known: InstancesPosition,
) -> Result<InstancesPosition, ScanError> {
    let answer = partitions.follow_instances(name, known).await?;
    let position = answer.position.unwrap_or_default();
    if answer.complete {
        let applied = service.upgrade().map(|service| service.apply(answer.changes));
        let applied = applied.transpose();
        applied.map_err(|error| ScanError::Unreadable {
            partition: partitions.partition_of_key(name),
            reason: format!("an instance is damaged: {error}"),
        })?;
    } else {
        // The list is read after the position was returned, so it contains at least the changes up to that position.
        let instances = partitions.instances(name).await?;
        if let Some(service) = service.upgrade() {
            service.load(instances.into_iter().map(Arc::new).collect());
        }
    }
    Ok(position)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::fake::FakePartitions;

    async fn register(client: &PartitionClient, id: &str) {
        let instance = Instance { id: id.to_owned(), ..Default::default() };
        client.register_instance("s", instance).await.unwrap();
    }

    fn shown(event: &Event) -> String {
        let ids = |instances: &[Arc<Instance>]| {
            let ids = instances.iter().map(|instance| instance.id.as_str());
            ids.collect::<Vec<_>>().join(" ")
        };
        match event {
            Event::All(list) => format!("all: {}", ids(&list.instances)),
            Event::Update(update) => {
                let removed = update.removed.join(" ");
                format!("+ {} - {removed}", ids(&update.registered))
            }
        }
    }

    #[tokio::test]
    async fn subscribers_receive_all_instances_and_then_the_changes() {
        let client = FakePartitions::new(2).client();
        register(&client, "b").await;
        let directory = InstanceDirectory::new(client.clone());
        let mut subscription = directory.subscribe("s");
        assert_eq!(shown(&subscription.next().await), "all: b");
        register(&client, "a").await;
        assert_eq!(shown(&subscription.next().await), "+ a - ");
        assert!(client.remove_instance("s", "b").await.unwrap());
        assert_eq!(shown(&subscription.next().await), "+  - b");
        let mut other = directory.subscribe("s");
        assert_eq!(shown(&other.next().await), "all: a");
    }

    #[tokio::test]
    async fn a_slow_subscriber_receives_all_instances_again() {
        let directory = InstanceDirectory::new(FakePartitions::new(2).client());
        let mut slow = directory.subscribe("s");
        let mut fast = directory.subscribe("s");
        assert_eq!(shown(&slow.next().await), "all: ");
        fast.next().await;
        for number in 0..=UPDATES_MAX {
            let id = number.to_string();
            let instance = Instance { id: id.clone(), position: 1, ..Default::default() };
            let instance = instance.encode_to_vec().into();
            let change = InstanceChange { id, instance };
            slow.service.apply(vec![change]).unwrap();
            fast.next().await;
        }
        let Event::All(list) = slow.next().await else {
            panic!("the subscriber has missed a change");
        };
        assert_eq!(list.instances.len(), UPDATES_MAX + 1);
    }
}
