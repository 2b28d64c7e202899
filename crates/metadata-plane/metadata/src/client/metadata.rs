//! Reads, watches and changes the metadata. Start at [`Metadata`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_rpc::proto::metadata as pb;
use abide_supervisor::guard;
use abide_types::{NodeId, Role};
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::feed;
use super::join::join_without_server;
use super::operations::{Commit, Committed, Joined, Read, Remove};
use super::route::{CallError, Route};
use crate::documents::Versioned;
use crate::errors::{CommitError, JoinError, MetadataError, ProvisionError, RemoveError};
use crate::identify::identify_at;
use crate::options::{MetadataOptions, NodeDescription, ProvisionSettings};
use crate::server::{Core, ServerStatus, status_from, transaction};
use crate::transport::{Channels, host_and_port, request};
use crate::txn::Txn;
use crate::view::View;

/// Reads, watches and changes the metadata. Cheap to clone. Uses the server in this process if
/// there is one, otherwise gRPC. Follows redirects to the leader and retries until a deadline.
///
/// The futures of requests are boxed. They nest so deeply that the compiler rejects some futures that contain them.
#[derive(Clone)]
pub struct Metadata {
    inner: Arc<Inner>,
}

struct Inner {
    route: Arc<Route>,
    feed: JoinHandle<()>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.feed.abort();
    }
}

impl Metadata {
    /// Registers a node without a metadata server and starts its client. Tries `options.addresses`
    /// in turn and waits until the cluster is provisioned. The first view contains the registration
    /// unless that exceeds the request timeout.
    pub async fn join(options: MetadataOptions, node: NodeDescription) -> Result<(Self, Joined), JoinError> {
        options.validate().map_err(JoinError::Invalid)?;
        let channels = Arc::new(Channels::new(&options));
        let (joined, version) = join_without_server(&options, &channels, &node).await?;
        abide_clock::agreement::begin(options.clock_offset_max, None);
        let route = Arc::new(Route::new(options, channels, joined.fingerprint, None));
        let metadata = Self::remote(route);
        metadata.wait_for_registration(version).await;
        Ok((metadata, joined))
    }

    /// Connects without registering a node. Used by tools.
    pub async fn connect(options: MetadataOptions) -> Result<Self, MetadataError> {
        let channels = Arc::new(Channels::new(&options));
        let mut detail = "no addresses configured".to_owned();
        let mut provisioned = true;
        for address in &options.addresses {
            let message = pb::IdentifyRequest::default();
            let asked = identify_at(&channels, address, 0, message, options.attempt_timeout);
            match asked.await {
                Ok(reply) if reply.fingerprint != 0 => {
                    let route = Route::new(options, channels, reply.fingerprint, None);
                    return Ok(Self::remote(Arc::new(route)));
                }
                Ok(_) => provisioned = false,
                Err(error) => detail = error.to_string(),
            }
        }
        if provisioned { Err(MetadataError::Unavailable { detail }) } else { Err(MetadataError::NotProvisioned) }
    }

    /// Creates the client of a node with a metadata server.
    pub(crate) fn local(core: Arc<Core>, fingerprint: u64) -> Self {
        let route = Arc::new(Route::new(
            core.options.clone(),
            Arc::clone(&core.channels),
            fingerprint,
            Some(Arc::clone(&core)),
        ));
        feed::advance(&route, &core);
        let feed = tokio::spawn(guard("metadata cache", feed::from_local(core, Arc::clone(&route))));
        Self { inner: Arc::new(Inner { route, feed }) }
    }

    /// Waits until the view contains the registration of this node.
    pub(crate) async fn wait_for_registration(&self, version: u64) {
        let timeout = self.inner.route.options.request_timeout;
        if let Err(error) = self.view_at_least(version, timeout).await {
            tracing::warn!(%error, "registered, but the registration is not visible yet");
        }
    }

    fn remote(route: Arc<Route>) -> Self {
        let feed = tokio::spawn(guard("metadata cache", feed::from_remote(Arc::clone(&route))));
        Self { inner: Arc::new(Inner { route, feed }) }
    }

    /// Requests the server at `address` to create a cluster. Returns the cluster's fingerprint. An
    /// empty name selects the name configured on the server.
    pub async fn provision(
        address: &str,
        cluster_name: &str,
        settings: ProvisionSettings,
        options: &MetadataOptions,
    ) -> Result<u64, ProvisionError> {
        use pb::provision_reply::Outcome;
        settings.validate().map_err(ProvisionError::Invalid)?;
        let unavailable = |detail: String| ProvisionError::Unavailable { detail };
        let channels = Channels::new(options);
        let message = pb::ProvisionRequest {
            spec: Some(pb::ProvisionSpec {
                cluster_name: cluster_name.to_owned(),
                partitions: settings.partitions.into(),
                replicas: settings.replication.replicas.into(),
                write_quorum: settings.replication.write_quorum.into(),
                zones: settings.replication.zones.into(),
                regions: settings.replication.regions.into(),
                fingerprint: 0,
                documents: Vec::new(),
            }),
        };
        let mut client = channels.metadata(host_and_port(address)).await.map_err(unavailable)?;
        let timeout = options.request_timeout;
        let asked = client.provision(request(message, 0, timeout));
        let reply = abide_clock::timeout(timeout, asked)
            .await
            .map_err(|_| unavailable(format!("{address} did not respond within {timeout:?}")))?
            .map_err(|status| unavailable(format!("{address}: {}", status.message())))?;
        match reply.into_inner().outcome {
            Some(Outcome::Provisioned(fingerprint)) => Ok(fingerprint),
            Some(Outcome::AlreadyProvisioned(fingerprint)) => Err(ProvisionError::AlreadyProvisioned { fingerprint }),
            Some(Outcome::Invalid(detail)) => Err(ProvisionError::Invalid(detail)),
            Some(Outcome::Waiting(detail)) => Err(ProvisionError::Waiting(detail)),
            None => Err(unavailable(format!("{address} sent an invalid response"))),
        }
    }

    /// The fingerprint of the cluster that this client belongs to.
    pub fn fingerprint(&self) -> u64 {
        self.inner.route.fingerprint
    }

    /// Subscribes to the cache.
    pub fn watch(&self) -> watch::Receiver<Arc<View>> {
        self.inner.route.view.subscribe()
    }

    /// Returns the current cache.
    pub fn view(&self) -> Arc<View> {
        self.inner.route.view.borrow().clone()
    }

    /// Waits until the cache includes all changes up to `version`. With the version returned by a
    /// commit, the view contains that transaction.
    pub async fn view_at_least(&self, version: u64, timeout: Duration) -> Result<Arc<View>, MetadataError> {
        let mut views = self.watch();
        let reached = views.wait_for(|view| view.version >= version);
        match abide_clock::timeout(timeout, reached).await {
            Ok(Ok(view)) => Ok(Arc::clone(&view)),
            Ok(Err(_)) | Err(_) => Err(MetadataError::Unavailable {
                detail: format!("the cache is at version {}, not yet at {version}", self.view().version),
            }),
        }
    }

    /// Reads a key linearizably. The value is transferred only if the cache does not have it.
    pub async fn read(&self, key: &str) -> Result<Option<Versioned>, MetadataError> {
        let cached = self.view().raw(key).cloned();
        let mut read = Read::new(key, &[]);
        read.0.known_version = cached.as_ref().map_or(0, |cached| cached.version);
        let Some((_, stored)) = self.find(&read).await?.document.map(versioned) else {
            return Ok(None);
        };
        Ok(Some(cached.filter(|cached| cached.version == stored.version).unwrap_or(stored)))
    }

    /// Reads keys linearizably, and leaves out those that do not exist. This takes one request.
    pub async fn read_all(&self, keys: &[String]) -> Result<BTreeMap<String, Versioned>, MetadataError> {
        let Some((first, further)) = keys.split_first() else {
            return Ok(BTreeMap::new());
        };
        let found = self.find(&Read::new(first, further)).await?;
        Ok(found.document.into_iter().chain(found.further).map(versioned).collect())
    }

    fn find<'a>(&'a self, read: &'a Read) -> BoxFuture<'a, Result<pb::read_reply::Found, MetadataError>> {
        Box::pin(async move {
            let route = &self.inner.route;
            route.call(read, route.options.request_timeout).await.map_err(|error| match error {
                CallError::NotDone(detail) | CallError::Unknown(detail) => MetadataError::Unavailable { detail },
                CallError::Refused { address, detail } => MetadataError::Refused { address, detail },
            })
        })
    }

    /// Commits a transaction and returns the new version of the written keys. Retries do not apply
    /// it twice.
    pub fn commit(&self, txn: Txn) -> BoxFuture<'_, Result<u64, CommitError>> {
        Box::pin(async move {
            let route = &self.inner.route;
            let commit = Commit(transaction(txn));
            match route.call(&commit, route.options.request_timeout).await {
                Ok(Committed::At(version)) => Ok(version),
                Ok(Committed::Conflict(conflict)) => Err(CommitError::Conflict {
                    key: conflict.key,
                    expected: conflict.expected,
                    actual: conflict.actual,
                }),
                Ok(Committed::Invalid(detail)) => Err(CommitError::Refused { detail }),
                Err(CallError::NotDone(detail)) => Err(CommitError::Unavailable { detail }),
                Err(CallError::Unknown(detail)) => Err(CommitError::Unknown { detail }),
                Err(CallError::Refused { address, detail }) => {
                    Err(CommitError::Refused { detail: format!("{address}: {detail}") })
                }
            }
        })
    }

    /// Removes a node's vote in the metadata plane, then marks the node as removed.
    pub fn remove_node(&self, node: NodeId) -> BoxFuture<'_, Result<(), RemoveError>> {
        Box::pin(async move {
            let route = &self.inner.route;
            match route.call(&Remove(node), route.options.request_timeout).await {
                Ok(Ok(_version)) => Ok(()),
                Ok(Err(detail)) => Err(RemoveError::Refused(detail)),
                Err(CallError::NotDone(detail) | CallError::Unknown(detail)) => {
                    Err(RemoveError::Unavailable { detail })
                }
                Err(CallError::Refused { address, detail }) => {
                    Err(RemoveError::Refused(format!("{address}: {detail}")))
                }
            }
        })
    }

    /// Returns the status of each metadata server, or an error for unreachable ones.
    pub async fn servers(&self) -> Vec<(NodeId, Result<ServerStatus, MetadataError>)> {
        let view = self.view();
        let asked = view
            .nodes
            .with_role(Role::MetadataServer)
            .map(|(node, entry)| async move { (node, self.status_of(&entry.address).await) });
        futures::future::join_all(asked).await
    }

    async fn status_of(&self, address: &str) -> Result<ServerStatus, MetadataError> {
        let route = &self.inner.route;
        let timeout = route.options.attempt_timeout;
        let unavailable = |detail: String| MetadataError::Unavailable { detail };
        let asked = async {
            let mut client = route.channels.metadata(host_and_port(address)).await.map_err(unavailable)?;
            let message = pb::StatusRequest {};
            let reply =
                client.status(request(message, route.fingerprint, timeout)).await.map_err(|status| {
                    match status.code() {
                        tonic::Code::FailedPrecondition => {
                            MetadataError::Refused { address: address.to_owned(), detail: status.message().to_owned() }
                        }
                        _ => unavailable(format!("{address}: {}", status.message())),
                    }
                })?;
            Ok(status_from(reply.get_ref()))
        };
        abide_clock::timeout(timeout, asked)
            .await
            .unwrap_or_else(|_| Err(unavailable(format!("{address} did not respond within {timeout:?}"))))
    }

    /// Subscribes to the reason why the node must restart. The reason is set when the cluster was recovered without
    /// this client, and so has a new fingerprint. On a node with a metadata server, it can be set only while that
    /// server has no contact with a majority. Such a server also detects the recovery itself.
    pub fn superseded(&self) -> watch::Receiver<Option<String>> {
        self.inner.route.superseded.subscribe()
    }

    /// Stops updating the cache, also for clones. Requests still work.
    pub fn close(&self) {
        self.inner.feed.abort();
    }
}

fn versioned(document: pb::Document) -> (String, Versioned) {
    let pb::Document { key, version, value } = document;
    (key, Versioned { version, value })
}
