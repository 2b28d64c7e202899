//! The gRPC service for SQL queries, log filters, compactions and the records of logs.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use abide_access::Visible;
use abide_admin_ports::{SqlError, SqlFormat};
use abide_node_status::node_order::NodeOrder;
use abide_node_status::peer_calls;
use abide_node_status::state::{Member, NodeState};
use abide_rpc::CallError;
use abide_rpc::proto::cluster::LogFilterState;
use abide_rpc::proto::observe::observe_server::Observe;
use abide_rpc::proto::observe::{
    CompactReply, CompactRequest, LogFilterReply, LogFilterRequest, LogPage, NodeCompaction, NodeLogFilter, ReadLog,
    SqlPiece, SqlQuery,
};
use abide_types::NodeId;
use futures::{Stream, StreamExt as _};
use tonic::{Request, Response, Status};

use crate::log_pages;

/// Answers requests about this node, and forwards those about other nodes.
pub(super) struct ObserveService {
    pub(super) state: Arc<NodeState>,
}

#[tonic::async_trait]
impl Observe for ObserveService {
    type QueryStream = Pin<Box<dyn Stream<Item = Result<SqlPiece, Status>> + Send>>;

    async fn query(&self, request: Request<SqlQuery>) -> Result<Response<Self::QueryStream>, Status> {
        let sql = self.state.joined()?.sql.get();
        let sql = sql.ok_or_else(|| Status::unavailable("the node is starting"))?;
        let query = request.into_inner().query;
        // Only operators with a certificate use this port.
        let rows =
            sql.query(query, SqlFormat::AllColumns, Visible::everything()).await.map_err(|error| to_status(&error))?;
        let pieces = rows.map(|piece| match piece {
            Ok(json) => Ok(SqlPiece { json }),
            Err(error) => Err(to_status(&error)),
        });
        Ok(Response::new(Box::pin(pieces)))
    }

    async fn log_filter(&self, request: Request<LogFilterRequest>) -> Result<Response<LogFilterReply>, Status> {
        let LogFilterRequest { nodes, change } = request.into_inner();
        let change = change.unwrap_or_default();
        let Some(member) = self.state.member.get() else {
            // A node without a cluster can only change its own filter.
            let name = self.state.config.node_name.clone();
            let filter = Ok(self.state.log_filter.change(&change));
            return Ok(Response::new(LogFilterReply { nodes: vec![node_log_filter(0, name, filter)] }));
        };
        let names = names(member, nodes)?;
        let nodes = names.keys().copied();
        let answers = peer_calls::change_log_filters(&member.fabric, nodes, change).await;
        let nodes = answers.into_iter().map(|(node, answer)| {
            let name = names.get(&node).cloned().unwrap_or_default();
            node_log_filter(node.0, name, answer)
        });
        let mut nodes: Vec<NodeLogFilter> = nodes.collect();
        nodes.sort_by_cached_key(|node| NodeOrder::of(&node.name));
        Ok(Response::new(LogFilterReply { nodes }))
    }

    async fn compact(&self, request: Request<CompactRequest>) -> Result<Response<CompactReply>, Status> {
        let CompactRequest { nodes, compact } = request.into_inner();
        let member = self.state.joined()?;
        let names = names(member, nodes)?;
        let nodes = names.keys().copied();
        let request = compact.unwrap_or_default();
        let answers = peer_calls::compact(&member.fabric, nodes, request).await;
        let nodes = answers.into_iter().map(|(node, answer)| {
            let (state, problem) = split(answer);
            NodeCompaction { node: node.0, name: names.get(&node).cloned().unwrap_or_default(), state, problem }
        });
        let mut nodes: Vec<NodeCompaction> = nodes.collect();
        nodes.sort_by_cached_key(|node| NodeOrder::of(&node.name));
        Ok(Response::new(CompactReply { nodes }))
    }

    async fn log(&self, request: Request<ReadLog>) -> Result<Response<LogPage>, Status> {
        let member = self.state.joined()?;
        let page = log_pages::read(member, request.get_ref()).await?;
        Ok(Response::new(page))
    }
}

/// The names of `nodes`, or of all nodes if the list is empty.
fn names(member: &Member, nodes: Vec<u32>) -> Result<BTreeMap<NodeId, String>, Status> {
    let view = member.metadata.view();
    let known = view.nodes.members();
    let known: BTreeMap<NodeId, String> = known.map(|(node, entry)| (node, entry.name.clone())).collect();
    if nodes.is_empty() {
        return Ok(known);
    }
    let selected = nodes.into_iter().map(NodeId).map(|node| {
        let name = known.get(&node).cloned();
        name.map(|name| (node, name)).ok_or_else(|| Status::invalid_argument(format!("node {node} does not exist")))
    });
    selected.collect()
}

/// The answer, or the error's text.
fn split<T>(answer: Result<T, CallError>) -> (Option<T>, String) {
    match answer {
        Ok(answer) => (Some(answer), String::new()),
        Err(error) => (None, error.to_string()),
    }
}

fn node_log_filter(node: u32, name: String, answer: Result<LogFilterState, CallError>) -> NodeLogFilter {
    let (state, error) = split(answer);
    let invalid = state.as_ref().map(|state| state.refused.clone());
    NodeLogFilter { node, name, problem: invalid.unwrap_or(error), state }
}

fn to_status(error: &SqlError) -> Status {
    let message = error.to_string();
    match error {
        SqlError::Refused(_) => Status::invalid_argument(message),
        SqlError::Denied(_) => Status::permission_denied(message),
        SqlError::Failed(_) => Status::internal(message),
        SqlError::Overloaded(_) => Status::resource_exhausted(message),
        SqlError::Unavailable(_) => Status::unavailable(message),
    }
}
