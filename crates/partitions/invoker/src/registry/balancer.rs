//! Distributes the attempts of a deployment among the instances of its service. Start at [`Balancers::choose`].
//!
//! An instance that is no longer registered gets no new attempts. Its connections close when its last attempt has
//! ended.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use abide_clock::{Instant, timeout};
use abide_schema::{Deployment, Schema};
use abide_types::DeploymentId;
use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::connection::address::AddressError;
use crate::metrics::Metrics;
use crate::options::InvokerOptions;
use crate::registry::instances::{Instance, InstanceSource, RegistryUri};
use crate::transport::health::Health;
use crate::transport::pool::Remote;
use crate::transport::sockets::Sockets;

/// Why there is no instance for an attempt.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoInstance {
    /// The service has no registered instance.
    #[error("no instance of the service '{0}' is registered")]
    Registered(String),
    /// The list of the service's instances did not arrive in time.
    #[error("cannot read the instances of the service '{0}'")]
    Known(String),
    /// The processes of the deployment dial in, and none can answer, for this reason.
    #[error("{0}")]
    Runner(String),
    /// The instances cannot be called with the headers of the deployment.
    #[error(transparent)]
    Address(#[from] AddressError),
}

/// One balancer for each deployment whose address has the scheme `registry`.
pub(crate) struct Balancers {
    options: Arc<InvokerOptions>,
    metrics: Arc<Metrics>,
    sockets: Arc<Sockets>,
    source: OnceLock<Arc<dyn InstanceSource>>,
    services: Mutex<HashMap<DeploymentId, Arc<Balancer>>>,
}

/// The instances for one deployment.
struct Balancer {
    uri: RegistryUri,
    /// The current instances. `None` until their first list has arrived.
    targets: watch::Receiver<Option<Targets>>,
    _follow: AbortOnDropHandle<()>,
}

/// The instances of a service with their health and connections, the nearest first.
type Targets = Arc<Vec<Arc<Target>>>;

struct Target {
    instance: Instance,
    health: Arc<Health>,
    /// The connections to the instance. `None` until its first attempt.
    remote: Mutex<Option<Arc<Remote>>>,
}

impl Balancers {
    pub(crate) fn new(options: Arc<InvokerOptions>, metrics: Arc<Metrics>, sockets: Arc<Sockets>) -> Self {
        Self { options, metrics, sockets, source: OnceLock::new(), services: Mutex::default() }
    }

    /// Sets the source of instances, once.
    pub(crate) fn set_source(&self, source: Arc<dyn InstanceSource>) {
        // Setting a second source is a mistake of the caller, and has no effect.
        let _ = self.source.set(source);
    }

    /// Returns a random instance of a service, regardless of its distance and health.
    pub(crate) async fn any(&self, uri: &RegistryUri) -> Result<Instance, NoInstance> {
        let unknown = || NoInstance::Known(uri.service.clone());
        let source = self.source.get().ok_or_else(unknown)?;
        let mut instances = source.follow(&uri.service);
        let first = timeout(self.options.connect_timeout, instances.next()).await;
        let mut instances = first.ok().flatten().ok_or_else(unknown)?;
        if instances.is_empty() {
            return Err(NoInstance::Registered(uri.service.clone()));
        }
        Ok(instances.swap_remove(random_index(instances.len())))
    }

    /// Chooses the instance for an attempt.
    pub(crate) async fn choose(
        &self,
        uri: RegistryUri,
        schema: &Schema,
        deployment: &Deployment,
    ) -> Result<Arc<Remote>, NoInstance> {
        let balancer = self.balancer(uri, schema, deployment.id)?;
        let uri = &balancer.uri;
        let mut targets = balancer.targets.clone();
        let known = targets.wait_for(Option::is_some);
        let known = match timeout(self.options.connect_timeout, known).await {
            Ok(Ok(targets)) => targets.clone(),
            Ok(Err(_)) | Err(_) => None,
        };
        let targets = known.ok_or_else(|| NoInstance::Known(uri.service.clone()))?;
        let target = choose(&targets, abide_clock::now());
        let target = target.ok_or_else(|| NoInstance::Registered(uri.service.clone()))?;
        Ok(self.remote(uri, target, deployment)?)
    }

    fn balancer(&self, uri: RegistryUri, schema: &Schema, id: DeploymentId) -> Result<Arc<Balancer>, NoInstance> {
        let mut services = self.services.lock();
        if let Some(known) = services.get(&id).filter(|known| known.uri == uri) {
            return Ok(Arc::clone(known));
        }
        let source = self.source.get();
        let source = source.ok_or_else(|| NoInstance::Known(uri.service.clone()))?;
        let started = Arc::new(Balancer::start(&**source, uri));
        services.retain(|id, _| schema.deployment(*id).is_some());
        services.insert(id, Arc::clone(&started));
        Ok(started)
    }

    fn remote(&self, uri: &RegistryUri, target: &Target, deployment: &Deployment) -> Result<Arc<Remote>, AddressError> {
        let uri = uri.at(&target.instance);
        let mut known = target.remote.lock();
        if let Some(known) = &*known
            && known.is_for(&uri, deployment)
        {
            return Ok(Arc::clone(known));
        }
        let health = Some(Arc::clone(&target.health));
        let remote = Remote::new(uri, deployment, &self.options, &self.metrics, &self.sockets, health)?;
        *known = Some(Arc::clone(&remote));
        Ok(remote)
    }
}

impl Balancer {
    fn start(source: &dyn InstanceSource, uri: RegistryUri) -> Self {
        let mut lists = source.follow(&uri.service);
        let (sender, targets) = watch::channel(None);
        let following = async move {
            while let Some(instances) = lists.next().await {
                sender.send_modify(|targets: &mut Option<Targets>| {
                    let known = targets.take().unwrap_or_default();
                    *targets = Some(Arc::new(update(&known, instances)));
                });
            }
        };
        Self { uri, targets, _follow: AbortOnDropHandle::new(tokio::spawn(following)) }
    }
}

impl Target {
    /// The number of attempts that this node runs at the instance.
    fn load(&self) -> usize {
        let remote = self.remote.lock();
        remote.as_ref().map_or(0, |remote| remote.load())
    }
}

/// Creates the targets for a new list of instances. Unchanged instances keep their connections and their health.
fn update(known: &[Arc<Target>], instances: Vec<Instance>) -> Vec<Arc<Target>> {
    let known = known.iter().map(|target| (&target.instance.id, target));
    let known: HashMap<_, _> = known.collect();
    let targets = instances.into_iter().map(|instance| {
        let same = known.get(&instance.id);
        match same.filter(|target| target.instance == instance) {
            Some(target) => Arc::clone(target),
            None => Arc::new(Target { instance, health: Arc::default(), remote: Mutex::default() }),
        }
    });
    let mut targets: Vec<_> = targets.collect();
    targets.sort_by_key(|target| target.instance.distance);
    targets
}

/// Chooses among the nearest instances that are not ejected. If all are ejected, chooses a random one, because it may
/// have recovered. `None` if there are no instances.
fn choose(targets: &[Arc<Target>], now: Instant) -> Option<&Arc<Target>> {
    let near = targets.chunk_by(|a, b| a.instance.distance == b.instance.distance);
    let mut healthy = near.filter_map(|group| {
        // Take the less loaded of two random instances. That spreads the load nearly as evenly as comparing all, at a
        // cost that does not depend on their number.
        let one = random(group, now)?;
        let other = random(group, now)?;
        Some(if other.load() < one.load() { other } else { one })
    });
    healthy.next().or_else(|| match targets.len() {
        0 => None,
        all => targets.get(random_index(all)),
    })
}

/// A random instance that is not ejected.
fn random(group: &[Arc<Target>], now: Instant) -> Option<&Arc<Target>> {
    let (before, from) = group.split_at(random_index(group.len()));
    let mut targets = from.iter().chain(before);
    targets.find(|target| !target.health.is_ejected(now))
}

/// A random number below `length`, which a simulation can repeat.
fn random_index(length: usize) -> usize {
    (abide_clock::random::bits() % length as u64) as usize
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::connection::error::ConnectError;

    fn instance(id: &str, distance: u8) -> Instance {
        Instance { id: id.to_owned(), address: "127.0.0.1:1".parse().unwrap(), distance }
    }

    /// The instances that get attempts.
    fn chosen(targets: &[Arc<Target>]) -> Vec<&str> {
        let now = abide_clock::now();
        let chosen = (0..200).filter_map(|_| choose(targets, now));
        let mut chosen: Vec<_> = chosen.map(|target| target.instance.id.as_str()).collect();
        chosen.sort_unstable();
        chosen.dedup();
        chosen
    }

    #[test]
    fn near_healthy_instances_get_the_attempts() {
        let lists = [("far", 2), ("near-1", 0), ("near-2", 0), ("region", 1)];
        let instances = lists.map(|(id, distance)| instance(id, distance));
        let targets = update(&[], instances.into());
        assert_eq!(chosen(&targets), ["near-1", "near-2"]);
        let fail = |target: &Target| {
            let refused = ConnectError::Aborted.into();
            target.health.on_error(&refused, abide_clock::now());
        };
        fail(&targets[0]);
        assert_eq!(chosen(&targets), ["near-2"]);
        fail(&targets[1]);
        assert_eq!(chosen(&targets), ["region"]);
        fail(&targets[2]);
        fail(&targets[3]);
        assert_eq!(chosen(&targets).len(), 4);
        assert!(choose(&[], abide_clock::now()).is_none());
    }

    #[test]
    fn instances_keep_their_connections_until_they_change_or_leave() {
        let before = ["a", "b", "c"].map(|id| instance(id, 0));
        let targets = update(&[], before.into());
        let known: Vec<_> = targets.iter().map(Arc::downgrade).collect();
        let next = update(&targets, vec![instance("a", 0), instance("b", 1)]);
        drop(targets);
        let kept: Vec<_> = known.iter().map(|known| known.strong_count()).collect();
        assert_eq!((kept, next.len()), (vec![1, 0, 0], 2));
    }
}
