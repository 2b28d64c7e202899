use abide_partition_client::fake::FakePartitions;
use abide_service_protocol::RawEntry;
use abide_state_machine::keys;
use abide_state_machine::proto::{self, HandlerKind, ServiceKind, Status};
use abide_types::{InvocationId, PartitionId, PartitionKey};
use prost::Message as _;

use super::{NoPlan, Planner};

#[tokio::test]
async fn before_the_finalization_the_restart_of_a_workflow_names_the_command() {
    let (partitions, id) = (FakePartitions::new(1), InvocationId::new(PartitionKey(1), [1; 16]));
    let (service_kind, handler_kind) = (ServiceKind::Workflow.into(), HandlerKind::Run.into());
    let row = proto::Invocation {
        target: Some(proto::Target { service_kind, handler_kind, ..Default::default() }),
        status: Status::Completed.into(),
        outcome: Some(proto::Outcome { outcome: Some(proto::outcome::Outcome::Failure(Default::default())) }),
        completion_retention_ms: u64::MAX,
        journal_retention_ms: u64::MAX,
        journal_length: 1,
        ..Default::default()
    };
    let input = RawEntry::input(Vec::new(), "".into());
    let input = proto::JournalEntry { ty: input.ty.into(), payload: input.payload, ..Default::default() };
    partitions.insert_row(PartitionId(0), keys::invocation(&id), row.encode_to_vec().into());
    partitions.insert_row(PartitionId(0), keys::journal(&id, 0), input.encode_to_vec().into());
    let client = partitions.client();
    for is_finalized in [false, true] {
        let planner = Planner::new(&client, &|_| true, is_finalized);
        let stored = planner.read(id).await.expect("a partition").expect("a row");
        for refusal in [planner.tree(stored.clone()).await.err(), planner.continuation(stored, 0).await.err()] {
            let names_it =
                matches!(&refusal, Some(NoPlan::Obstacle(it)) if it.message.contains("abidectl upgrade finalize"));
            assert!(if is_finalized { refusal.is_none() } else { names_it }, "{refusal:?}");
        }
    }
}
