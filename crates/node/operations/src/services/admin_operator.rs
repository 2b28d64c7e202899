//! Lets the admin API change the placement of partitions, with the same checks and log messages as `abidectl`.

use std::sync::Arc;

use abide_admin_ports::{NodeChange, NodeChangeRequest, Operator, OperatorError};
use abide_node_status::state::NodeState;
use abide_rpc::proto::operations::change_node::Change;
use abide_rpc::proto::operations::change_rules::{Change as RuleChange, Unset};
use abide_rpc::proto::operations::operations_server::Operations as _;
use abide_rpc::proto::operations::{ChangeNode, ChangeRules, GetRules, Plan, Reassign};
use abide_types::NodeId;
use async_trait::async_trait;
use tonic::{Code, Request, Status};

use super::operations::OperationsService;
use crate::nodes;

/// Passes changes to the gRPC service in this process.
pub struct AdminOperator(OperationsService);

impl AdminOperator {
    /// Operates through this node.
    pub fn new(state: Arc<NodeState>) -> Self {
        Self(OperationsService { state })
    }
}

#[async_trait]
impl Operator for AdminOperator {
    async fn change_node(&self, request: NodeChangeRequest) -> Result<Vec<String>, OperatorError> {
        let change = match request.change {
            NodeChange::Drain => Change::Drain,
            NodeChange::Activate => Change::Activate,
        };
        let change = ChangeNode {
            node: request.node,
            change: change.into(),
            force: request.force,
            dry_run: request.dry_run,
            confirmed: request.confirmed.map(|lines| Plan { lines, nothing_to_do: false }),
            ..ChangeNode::default()
        };
        let reply = self.0.node(Request::new(change)).await.map_err(to_error)?;
        Ok(nodes::lines(reply.into_inner()))
    }

    async fn move_leader(&self, partition: u32, to: String) -> Result<(), OperatorError> {
        let request = Request::new(Reassign { partitions: vec![partition], leader: to, ..Reassign::default() });
        let moved = self.0.reassign_partitions(request).await;
        moved.map(drop).map_err(to_error)
    }

    async fn pinned_leader(&self, partition: u32) -> Result<Option<NodeId>, OperatorError> {
        let reply = self.0.rules(Request::new(GetRules {})).await;
        let rules = reply.map_err(to_error)?.into_inner().rules;
        let pinned = rules.iter().find(|rule| rule.partition == partition);
        Ok(pinned.and_then(|rule| (rule.pinned != 0).then_some(NodeId(rule.pinned))))
    }

    async fn pin_leader(&self, partition: u32, to: Option<String>) -> Result<(), OperatorError> {
        let request = Request::new(ChangeRules {
            partitions: vec![partition],
            change: Some(to.map_or(RuleChange::Unpin(Unset {}), RuleChange::Pin)),
        });
        self.0.set_rules(request).await.map(drop).map_err(to_error)
    }
}

fn to_error(status: Status) -> OperatorError {
    let message = status.message().to_owned();
    match status.code() {
        Code::NotFound => OperatorError::NotFound(message),
        Code::InvalidArgument => OperatorError::Invalid(message),
        Code::FailedPrecondition | Code::Aborted => OperatorError::Conflict(message),
        _ => OperatorError::Unavailable(message),
    }
}
