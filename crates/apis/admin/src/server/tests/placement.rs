//! Changes of the placement of partitions.

use abide_types::NodeId;

use abide_admin_ports::{NodeChangeRequest, Operator, OperatorError};

use super::*;

/// Knows the nodes `node1` and `node2`, of which the second cannot change.
struct FakeOperator;

fn check_node(node: &str) -> Result<(), OperatorError> {
    match node {
        "node1" => Ok(()),
        "node2" => Err(OperatorError::Conflict("N2 is not reachable".to_owned())),
        _ => Err(OperatorError::NotFound(format!("node '{node}' does not exist"))),
    }
}

#[async_trait]
impl Operator for FakeOperator {
    async fn change_node(&self, request: NodeChangeRequest) -> Result<Vec<String>, OperatorError> {
        check_node(&request.node)?;
        let mode = if request.dry_run { " (dry run)" } else { "" };
        Ok(vec![format!("{:?}{mode}", request.change)])
    }

    async fn move_leader(&self, _: u32, to: String) -> Result<(), OperatorError> {
        check_node(&to)
    }

    async fn pinned_leader(&self, partition: u32) -> Result<Option<NodeId>, OperatorError> {
        Ok((partition == 3).then_some(NodeId(2)))
    }

    async fn pin_leader(&self, _: u32, to: Option<String>) -> Result<(), OperatorError> {
        to.map_or(Ok(()), |node| check_node(&node))
    }
}

#[tokio::test]
async fn a_node_is_preferred_as_the_leader_of_a_partition() {
    let api = with_ports(Ports { operator: Some(Arc::new(FakeOperator)), ..Ports::default() });
    let path = "/api/v1/cluster/partitions/3/pin";
    assert_eq!(api.get(path).await, (200, r#"{"node":"N2"}"#.to_owned()));
    let other = api.get("/api/v1/cluster/partitions/4/pin").await;
    assert_eq!(other, (200, r#"{"node":null}"#.to_owned()));
    let to = async |node: &str| api.ask("PUT", path, json!({ "to": node })).await;
    assert_eq!(to("node1").await, (202, String::new()));
    check_error(to("node2").await, 409, "N2 is not reachable");
    assert_eq!(to("").await.0, 400);
    let ended = api.ask("DELETE", path, Value::Null).await;
    assert_eq!(ended, (200, String::new()));
}

#[tokio::test]
async fn nodes_are_drained_and_activated() {
    let api = with_ports(Ports { operator: Some(Arc::new(FakeOperator)), ..Ports::default() });
    let change = async |rest: &str| {
        let path = format!("/api/v1/cluster/nodes/{rest}");
        api.ask("POST", &path, Value::Null).await
    };
    let effects = |text: &str| (200, format!(r#"{{"effects":["{text}"]}}"#));
    assert_eq!(change("node1/drain").await, effects("Drain"));
    let dry_run = change("node1/activate?dry_run=true").await;
    assert_eq!(dry_run, effects("Activate (dry run)"));
    check_error(change("node2/drain").await, 409, "N2 is not reachable");
    check_error(change("node9/drain").await, 404, "node 'node9' does not exist");
}

#[tokio::test]
async fn a_leader_moves_to_a_named_node() {
    let api = with_ports(Ports { operator: Some(Arc::new(FakeOperator)), ..Ports::default() });
    let path = "/api/v1/cluster/partitions/3/move";
    let to = async |node: &str| api.ask("POST", path, json!({ "to": node })).await;
    assert_eq!(to("node1").await, (202, String::new()));
    check_error(to("node2").await, 409, "N2 is not reachable");
    assert_eq!(to("").await.0, 400);
    let partition = "/api/v1/cluster/partitions/p3/move";
    let body = json!({ "to": "node1" });
    assert_eq!(api.ask("POST", partition, body).await.0, 400);
}
