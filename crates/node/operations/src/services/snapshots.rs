//! The gRPC service for snapshots of partitions and backups of the cluster, and for the salvage of a partition that has
//! neither.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;

use abide_metadata::{Txn, keys};
use abide_node_status::backup_schedule::{Event, Schedule, Settings, locate_former};
use abide_node_status::state::NodeState;
use abide_partition_client::PartitionClient;
use abide_processor::backup::{self, Order, Progress};
use abide_processor::{RestoreSource, SnapshotRepository};
use abide_rpc::proto::partition::TakeSnapshot;
use abide_rpc::proto::snapshots::snapshots_server::Snapshots;
use abide_rpc::proto::snapshots::{
    Backup, BackupProgress, Contacts, CountSecretHeadersRequest, CreateBackupRequest, CreateSnapshots,
    DeleteBackupRequest, Document, ListBackupsReply, ListBackupsRequest, ListSnapshots, ListSnapshotsReply,
    PlanRestoreReply, PlanRestoreRequest, PlanResumeReply, ResumeReply, ResumeRequest, SalvageReply, SalvageRequest,
    SecretHeaderCounts, SetBackupScheduleReply, SetBackupScheduleRequest, SnapshotOutcome, VerifyBackupRequest,
    backup_progress::Step, snapshot_outcome::Outcome,
};
use abide_snapshots::{BackupManifest, Backups, Destination, ListedBackup, RepositoryError, Rivals, new_id};
use abide_types::{PartitionId, Timestamp, error_chain};
use futures::{FutureExt as _, Stream, StreamExt as _};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use crate::backups::{check_destination, current_key, list, verify};
use crate::{commit, salvage, snapshots};

/// A warning before the deletion of a backup from which this cluster was restored.
const RESTORED_FROM_IT: &str = "this cluster was restored from this backup: until the first snapshot, \
    a replica that loses its state can only be rebuilt from it or from another replica";
/// Progress steps that are buffered for a client.
const MAX_BUFFERED_STEPS: usize = 16;

/// Answers from the leaders of the partitions and from the object store.
pub(super) struct SnapshotsService {
    pub(super) state: Arc<NodeState>,
    pub(super) repository: Arc<SnapshotRepository>,
}

type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl Snapshots for SnapshotsService {
    type CreateStream = Answers<SnapshotOutcome>;
    type CreateBackupStream = Answers<BackupProgress>;
    type VerifyBackupStream = Answers<BackupProgress>;
    type DeleteBackupStream = Answers<BackupProgress>;
    type CountSecretHeadersStream = Answers<SecretHeaderCounts>;
    type SalvageStream = Answers<SalvageReply>;

    async fn create(&self, request: Request<CreateSnapshots>) -> Result<Response<Self::CreateStream>, Status> {
        let request = request.into_inner();
        let partitions = self.partitions(&request.partitions)?;
        let router = self.router()?;
        let (sender, receiver) = mpsc::channel(MAX_BUFFERED_STEPS);
        for partition in partitions {
            let router = router.clone();
            let sender = sender.clone();
            let take = TakeSnapshot { min_lsn: request.min_lsn, trim: request.trim };
            tokio::spawn(async move {
                let snapshot = snapshots::take(&router, partition, take).await;
                let outcome = SnapshotOutcome {
                    partition: partition.0.into(),
                    outcome: Some(match snapshot {
                        Ok(stored) => Outcome::Stored(snapshots::to_wire(&stored)),
                        Err(reason) => Outcome::Failed(reason),
                    }),
                };
                // Fails if the client has disconnected. The snapshot is stored all the same.
                let _ = sender.send(Ok(outcome)).await;
            });
        }
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn list(&self, request: Request<ListSnapshots>) -> Result<Response<ListSnapshotsReply>, Status> {
        let partitions = self.partitions(&request.into_inner().partitions)?;
        let router = self.router()?;
        let lists = partitions.into_iter().map(|partition| snapshots::list(&router, partition));
        let (destinations, partitions): (Vec<_>, Vec<_>) = futures::future::join_all(lists).await.into_iter().unzip();
        let destination = destinations.into_iter().find(|url| !url.is_empty());
        Ok(Response::new(ListSnapshotsReply { destination: destination.unwrap_or_default(), partitions }))
    }

    async fn create_backup(
        &self,
        request: Request<CreateBackupRequest>,
    ) -> Result<Response<Self::CreateBackupStream>, Status> {
        let url = request.into_inner().url;
        let router = self.router()?;
        let destination = self.destination(&url)?;
        let key = current_key(&self.state);
        let state = Arc::clone(&self.state);
        Ok(run_with_progress(|progress| {
            Box::pin(async move {
                let member = state.joined().map_err(|blocker| blocker.to_string())?;
                let id = new_id();
                let backups = Backups::at(destination.clone());
                let ancestry = list::record(&member.metadata, &backups, &url, &id).boxed().await?.ancestry;
                let order = Order { id, destination, key, is_scheduled: false, ancestry };
                let made = backup::back_up(&member.metadata, &router, &order, &progress);
                let manifest = made.await;
                let manifest = manifest.map_err(|error| error_chain(&error))?;
                let at = manifest.created_at;
                note(&state, &url, &manifest.id, Event::Created { at }).await;
                Ok(backup::summary(&manifest))
            })
        }))
    }

    async fn list_backups(&self, request: Request<ListBackupsRequest>) -> Result<Response<ListBackupsReply>, Status> {
        let request = request.into_inner();
        let backups = self.backups(&request.url)?;
        let listed = backups.list().await.map_err(|error| to_status(&error))?;
        let mut summaries = if request.manifests_only {
            listed.iter().map(verify::summary).collect()
        } else {
            let checked = verify::list(&backups, &listed, self.repository.known_files()).await;
            checked.map_err(|error| to_status(&error))?
        };
        let manifests = || listed.iter().flat_map(|backup| &backup.manifest);
        // The view is read after the listing, so that it has the backups that the cluster has just created.
        if let Some(known) =
            self.state.member.get().and_then(|member| list::known(&member.metadata.view(), &request.url))
        {
            let forks = manifests().filter(|manifest| known.fork(manifest).is_some());
            let forks: BTreeSet<_> = forks.map(|manifest| &manifest.id).collect();
            for summary in &mut summaries {
                summary.forked = forks.contains(&summary.id);
            }
        }
        let latest = manifests().rfind(|manifest| request.before.is_none_or(|before| manifest.created_at < before));
        let rivals = latest.map(|latest| Rivals::among(&listed).of(latest)).unwrap_or_default();
        let rivals = rivals.into_iter().map(|rival| rival.id.clone()).collect();
        Ok(Response::new(ListBackupsReply { backups: summaries, rivals }))
    }

    async fn verify_backup(
        &self,
        request: Request<VerifyBackupRequest>,
    ) -> Result<Response<Self::VerifyBackupStream>, Status> {
        let VerifyBackupRequest { url, id } = request.into_inner();
        let found = self.find(&url, &id).await?;
        let backups = self.backups(&url)?;
        let state = Arc::clone(&self.state);
        let repository = Arc::clone(&self.repository);
        Ok(run_with_progress(|progress| {
            Box::pin(async move {
                let manifest = found.manifest.as_ref().ok().cloned();
                let verified = verify::verify(&backups, found, repository.known_files(), &progress);
                let backup = verified.await.map_err(|error| error_chain(&error))?;
                let Backup { id, problem, .. } = &backup;
                if !problem.is_empty() {
                    note(&state, &url, id, Event::Damaged).await;
                    return Err(format!("backup {id} is damaged: {problem}"));
                }
                if let Some(manifest) = manifest {
                    verify::restorable(&url, manifest, current_key(&state).as_ref(), &progress).await?;
                }
                note(&state, &url, id, Event::Verified).await;
                Ok(backup)
            })
        }))
    }

    async fn delete_backup(
        &self,
        request: Request<DeleteBackupRequest>,
    ) -> Result<Response<Self::DeleteBackupStream>, Status> {
        let DeleteBackupRequest { url, id, dry_run } = request.into_inner();
        if id.is_empty() {
            return Err(Status::invalid_argument("the request lacks the id of the backup"));
        }
        let found = self.find(&url, &id).await?;
        let backups = self.backups(&url)?;
        let state = Arc::clone(&self.state);
        let summary = verify::summary(&found);
        let is_restored_from_it = found.manifest.is_ok_and(|manifest| self.is_restored_from(&manifest));
        Ok(run_with_progress(move |progress| {
            Box::pin(async move {
                let notify = async |text: String| {
                    let sent = backup::notify(&progress, Step::Doing(text)).await;
                    sent.map_err(|error| error.to_string())
                };
                if is_restored_from_it {
                    notify(RESTORED_FROM_IT.to_owned()).await?;
                }
                if !dry_run {
                    tracing::warn!(id, url, "an operator deletes a backup");
                    let now = Timestamp::from_system(abide_clock::time_of_day());
                    let deleted = backups.delete(&id, now.0).await;
                    let deleted = deleted.map_err(|error| error_chain(&error))?;
                    note(&state, &url, &id, Event::Deleted).await;
                    notify(format!("deleted {deleted} objects")).await?;
                }
                Ok(summary)
            })
        }))
    }

    async fn plan_restore(&self, request: Request<PlanRestoreRequest>) -> Result<Response<PlanRestoreReply>, Status> {
        let PlanRestoreRequest { url, id, paused } = request.into_inner();
        let manifest = self.find(&url, &id).await?.manifest;
        let manifest = manifest.map_err(|error| to_status(&error))?;
        let backed_up_at = Timestamp(manifest.created_at);
        let key = current_key(&self.state);
        let plan = backup::plan_restore(&url, manifest, key.as_ref());
        let mut plan = plan.map_err(|error| Status::data_loss(error_chain(&error)))?;
        plan.documents.extend(paused.then(|| Document { key: keys::PAUSED.to_owned(), value: "{}".into() }));
        locate_former(&mut plan, &url);
        let schema = plan.documents.iter().find(|document| document.key == keys::SCHEMA);
        let names: Vec<&str> = plan.documents.iter().map(|document| document.key.as_str()).collect();
        plan.contacts = Some(contacts(schema.map(|schema| &schema.value[..]), &names, backed_up_at)?);
        Ok(Response::new(plan))
    }

    async fn count_secret_headers(
        &self,
        request: Request<CountSecretHeadersRequest>,
    ) -> Result<Response<Self::CountSecretHeadersStream>, Status> {
        let CountSecretHeadersRequest { url, id } = request.into_inner();
        let manifest = self.find(&url, &id).await?.manifest;
        let manifest = manifest.map_err(|error| to_status(&error))?;
        let backups = self.backups(&url)?;
        let repository = Arc::clone(&self.repository);
        let counted = async move {
            let counted = backup::count_secret_headers(&repository, &backups, &manifest).boxed().await;
            counted.map_err(|error| Status::aborted(error_chain(&error)))
        };
        Ok(Response::new(Box::pin(futures::stream::once(counted))))
    }

    async fn plan_resume(&self, _: Request<ResumeRequest>) -> Result<Response<PlanResumeReply>, Status> {
        let metadata = &self.state.joined()?.metadata;
        let mut reply = PlanResumeReply::default();
        if commit::read(metadata, keys::PAUSED).await?.is_some() {
            let schema = commit::read(metadata, keys::SCHEMA).await?;
            let view = metadata.view();
            let names: Vec<&str> = view.keys().collect();
            let origin = RestoreSource::of(&view, PartitionId(0));
            let backed_up_at = origin.map(|origin| Timestamp(origin.snapshot.created_at)).unwrap_or_default();
            reply.contacts = Some(contacts(schema.as_ref().map(|schema| &schema.value[..]), &names, backed_up_at)?);
        }
        Ok(Response::new(reply))
    }

    async fn resume(&self, _: Request<ResumeRequest>) -> Result<Response<ResumeReply>, Status> {
        let metadata = &self.state.joined()?.metadata;
        let was_paused = commit::read(metadata, keys::PAUSED).await?.is_some();
        if was_paused {
            commit::commit(metadata, Txn::new().delete(keys::PAUSED)).await?;
        }
        Ok(Response::new(ResumeReply { was_paused }))
    }

    async fn salvage(&self, request: Request<SalvageRequest>) -> Result<Response<Self::SalvageStream>, Status> {
        let SalvageRequest { partition, dry_run } = request.into_inner();
        let partition = self.partitions(&[partition])?[0];
        let state = Arc::clone(&self.state);
        let salvaged = async move {
            let salvaged = salvage::salvage(state.joined()?, partition, dry_run).await;
            salvaged.map_err(|reason| Status::aborted(format!("cannot salvage partition {partition}: {reason}")))
        };
        Ok(Response::new(Box::pin(futures::stream::once(salvaged))))
    }

    async fn set_backup_schedule(
        &self,
        request: Request<SetBackupScheduleRequest>,
    ) -> Result<Response<SetBackupScheduleReply>, Status> {
        let SetBackupScheduleRequest { url, every_ms, keep, is_keep_omitted } = request.into_inner();
        let metadata = &self.state.joined()?.metadata;
        let mut existing = 0;
        if !url.is_empty() {
            if every_ms < 1000 || keep == 0 {
                return Err(Status::invalid_argument("use an interval of 1s or more, and keep at least one backup"));
            }
            // A mistake in the URL shows now, and not only in the status.
            existing = self.count_scheduled(&url).await?;
        }
        let now = Timestamp::from_system(abide_clock::time_of_day());
        let mut surplus = 0;
        let change = |schedule: &mut Schedule| {
            let keep = if is_keep_omitted { schedule.keep().unwrap_or(keep.max(existing)) } else { keep };
            surplus = existing.saturating_sub(keep);
            let settings = (!url.is_empty()).then(|| Settings { url: url.clone(), every_ms, keep });
            schedule.set(settings, now);
            Ok(true)
        };
        commit::change(metadata, change).await?;
        Ok(Response::new(SetBackupScheduleReply { existing: existing.into(), surplus: surplus.into() }))
    }
}

impl SnapshotsService {
    fn router(&self) -> Result<PartitionClient, Status> {
        let processors = self.state.joined()?.processors.get();
        let processors = processors.ok_or_else(|| Status::unavailable("the node is starting"))?;
        Ok(processors.router())
    }

    /// Checks partition numbers. An empty list means all partitions.
    fn partitions(&self, numbers: &[u32]) -> Result<Vec<PartitionId>, Status> {
        let count = self.state.joined()?.partition_count();
        if numbers.is_empty() {
            return Ok((0..count).map(PartitionId).collect());
        }
        let check = |number: &u32| {
            let partition = u16::try_from(*number).ok();
            let partition = partition.filter(|partition| *partition < count);
            partition
                .map(PartitionId)
                .ok_or_else(|| Status::not_found(format!("partition {number} does not exist; the cluster has {count}")))
        };
        numbers.iter().map(check).collect()
    }

    /// The number of backups at `url` that this cluster's schedule may delete.
    async fn count_scheduled(&self, url: &str) -> Result<u32, Status> {
        let view = self.state.joined()?.metadata.view();
        let known = list::known(&view, url).ok_or_else(|| Status::unavailable("the node is starting"))?;
        let count = self.backups(url)?.count_scheduled(&known).await;
        let count = count.map_err(|error| to_status(&error))?;
        Ok(u32::try_from(count).unwrap_or(u32::MAX))
    }

    fn backups(&self, url: &str) -> Result<Backups, Status> {
        self.destination(url).map(Backups::at)
    }

    fn destination(&self, url: &str) -> Result<Destination, Status> {
        check_destination(&self.state.config, url).map_err(Status::permission_denied)?;
        let destination = self.repository.destination(url);
        destination.map_err(|error| to_status(&error))
    }

    /// An empty id means the latest backup.
    async fn find(&self, url: &str, id: &str) -> Result<ListedBackup, Status> {
        let found = self.backups(url)?.get((!id.is_empty()).then_some(id)).await;
        found.map_err(|error| to_status(&error))
    }

    /// Whether this cluster was restored from the backup, so that replicas that lost their state may need it.
    fn is_restored_from(&self, manifest: &BackupManifest) -> bool {
        let Some(member) = self.state.member.get() else {
            return false;
        };
        let view = member.metadata.view();
        manifest.snapshots.iter().any(|found| {
            let origin = RestoreSource::of(&view, PartitionId(found.partition));
            origin.is_some_and(|origin| origin.snapshot.id == found.snapshot.id)
        })
    }
}

fn contacts(schema: Option<&[u8]>, names: &[&str], backed_up_at: Timestamp) -> Result<Contacts, Status> {
    backup::contacts(schema, names, backed_up_at).map_err(|error| Status::data_loss(error_chain(&error)))
}

/// Updates the status of backups after a command, whose result does not depend on it.
async fn note(state: &NodeState, url: &str, id: &str, event: Event) {
    let change = |schedule: &mut Schedule| Ok(schedule.note(url, id, event));
    // The view comes first, so that most commands do not wait for metadata servers without a quorum.
    if let Some(member) = state.member.get()
        && Schedule::of(&member.metadata.view()).unwrap_or_default().note(url, id, event)
        && let Err(error) = commit::change(&member.metadata, change).await
    {
        tracing::warn!(id, error = error_chain(&error), "cannot update the status of backups");
    }
}

type Running = Pin<Box<dyn Future<Output = Result<Backup, String>> + Send>>;

/// Runs an operation in its own task and streams its steps and its result to the client.
fn run_with_progress(run: impl FnOnce(Progress) -> Running) -> Response<Answers<BackupProgress>> {
    let (progress, receiver) = mpsc::channel(MAX_BUFFERED_STEPS);
    let running = run(progress.clone());
    tokio::spawn(async move {
        let step = match running.await {
            Ok(backup) => Step::Done(backup),
            Err(reason) => Step::Failed(reason),
        };
        // Fails if the client has disconnected.
        let _ = backup::notify(&progress, step).await;
    });
    let steps = ReceiverStream::new(receiver);
    let steps = steps.map(|step| Ok(BackupProgress { step: Some(step) }));
    Response::new(Box::pin(steps))
}

fn to_status(error: &RepositoryError) -> Status {
    let message = error_chain(error);
    match error {
        RepositoryError::Url { .. } | RepositoryError::Id { .. } => Status::invalid_argument(message),
        RepositoryError::Busy { .. } => Status::aborted(message),
        RepositoryError::Missing { .. } => Status::not_found(message),
        RepositoryError::Store { .. } => Status::unknown(message),
        _ => Status::data_loss(message),
    }
}
