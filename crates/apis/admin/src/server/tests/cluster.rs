//! The status of the cluster and the log filter.

use abide_types::NodeId;

use super::*;
use abide_admin_ports::{ClusterEvent, ClusterEventKind, FilterChange, FilterState, Observer};

struct FakeObserver {
    has_status: bool,
    filter: Mutex<String>,
}

#[async_trait]
impl Observer for FakeObserver {
    async fn awaits_start(&self, _: &abide_schema::Subscription, _: &abide_schema::KafkaProperties) -> bool {
        true
    }

    async fn stats(&self, with_load: bool) -> Result<Value, String> {
        match self.has_status {
            true if with_load => Ok(json!({ "status": "healthy", "load": 1 })),
            true => Ok(json!({ "status": "healthy" })),
            false => Err("waiting for a majority".to_owned()),
        }
    }

    fn events(&self, after: u64) -> Vec<ClusterEvent> {
        let event = ClusterEvent {
            number: 7,
            at: Timestamp(5),
            kind: ClusterEventKind::LeaderChanged,
            partition: Some(PartitionId(3)),
            node: Some(NodeId(2)),
            from: None,
            code: None,
            subjects: Vec::new(),
            values: Default::default(),
            message: "N2 leads partition 3".to_owned(),
        };
        if after < 7 { vec![event] } else { Vec::new() }
    }

    fn log_filter(&self, change: FilterChange) -> FilterState {
        let mut filter = self.filter.lock().unwrap();
        let mut refused = None;
        match change {
            FilterChange::None => {}
            FilterChange::Reset => "info".clone_into(&mut filter),
            FilterChange::Set(filter_text) if filter_text == "loud" => refused = Some("no level".to_owned()),
            FilterChange::Set(filter_text) => *filter = filter_text,
        }
        FilterState { filter: filter.clone(), configured: "info".to_owned(), refused }
    }
}

fn api_with_observer(has_status: bool) -> Api {
    let filter = Mutex::new("info".to_owned());
    with_ports(Ports { observer: Some(Arc::new(FakeObserver { has_status, filter })), ..Ports::default() })
}

#[tokio::test]
async fn the_cluster_status_or_the_reason_for_its_absence_is_shown() {
    let path = "/api/v1/cluster/stats";
    let known = api_with_observer(true).get(path).await;
    check(
        known,
        "ID",
        expect![[r#"
        200 {"status":"healthy"}
    "#]],
    );
    let with_load = api_with_observer(true).get(&format!("{path}?load=true")).await;
    check(
        with_load,
        "ID",
        expect![[r#"
        200 {"load":1,"status":"healthy"}
    "#]],
    );
    check_error(
        api_with_observer(false).get(path).await,
        503,
        "cannot get the status of the cluster: waiting for a majority",
    );
    assert_eq!(api().get(path).await.0, 501);
}

#[tokio::test]
async fn events_continue_after_the_last_response() {
    let api = api_with_observer(true);
    let path = "/api/v1/cluster/events";
    check(
        api.get(path).await,
        "ID",
        expect![[r#"
        200 {"events":[{"at":"1970-01-01T00:00:00.005000000Z","kind":"leader-changed","partition":3,"node":"N2","from":null,"code":null,"subjects":[],"values":{},"message":"N2 leads partition 3"}],"next":"7"}
    "#]],
    );
    let rest = api.get(&format!("{path}?after=7")).await;
    assert_eq!(rest, (200, r#"{"events":[],"next":"7"}"#.to_owned()));
    assert_eq!(api.get(&format!("{path}?after=x")).await.0, 400);
}

#[tokio::test]
async fn the_log_filter_is_set_reset_and_validated() {
    let api = api_with_observer(true);
    let path = "/api/v1/log-filter";
    let set = async |filter: &str| api.ask("PUT", path, json!({ "filter": filter })).await;
    check(
        set("debug").await,
        "ID",
        expect![[r#"
        200 {"filter":"debug","configured":"info"}
    "#]],
    );
    check_error(set("loud").await, 400, "invalid log filter: no level");
    check(
        api.get(path).await,
        "ID",
        expect![[r#"
        200 {"filter":"debug","configured":"info"}
    "#]],
    );
    check(
        api.ask("DELETE", path, Value::Null).await,
        "ID",
        expect![[r#"
        200 {"filter":"info","configured":"info"}
    "#]],
    );
    assert_eq!(api.ask("PUT", path, json!({})).await.0, 422);
}
