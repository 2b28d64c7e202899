//! Commands reach only the destinations that the configuration allows.

use std::sync::Arc;

use abide_config::Config;
use abide_node_status::log_filter::LogFilter;
use abide_node_status::state::NodeState;
use abide_processor::{SnapshotOptions, SnapshotRepository};
use abide_rpc::proto::snapshots::DeleteBackupRequest;
use abide_rpc::proto::snapshots::snapshots_client::SnapshotsClient;
use abide_snapshots::ClusterId;
use futures::StreamExt as _;
use tonic::Code;

use super::Archive;
use crate::services::grpc;

#[tokio::test]
async fn a_backup_is_deleted_only_at_an_allowed_destination() {
    let allowed = Archive::new();
    let other = Archive::new();
    let mut config = Config::default();
    config.worker.snapshots.backup_destinations = vec![allowed.url.clone()];
    let filter = LogFilter::new(String::new(), Box::new(|_| Ok(())));
    let state = Arc::new(NodeState::new(Arc::new(config), None, Vec::new(), filter, Default::default(), "test"));
    let options = SnapshotOptions { staging: allowed.directory.path().join("staging"), ..SnapshotOptions::default() };
    let repository = SnapshotRepository::open(options).unwrap();
    let mut client = SnapshotsClient::new(grpc::router(&state, &repository, Arc::new(|_| {})));

    for (archive, remaining) in [(allowed, 0), (other, 1)] {
        let id = archive.add(&ClusterId::new("test", 1), 1).await;
        match client.delete_backup(DeleteBackupRequest { url: archive.url.clone(), id, dry_run: false }).await {
            Ok(steps) => _ = steps.into_inner().count().await,
            Err(refusal) => assert_eq!(refusal.code(), Code::PermissionDenied),
        }
        assert_eq!(archive.times().await.len(), remaining);
    }
}
