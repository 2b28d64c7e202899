//! The table of instances.

use abide_state_machine::{keys, proto as state};
use abide_types::PartitionKey;
use prost::Message as _;
use serde_json::json;

use crate::fixture::{Rows, sql_with};

#[tokio::test]
async fn instances_have_the_service_under_which_they_are_registered() {
    let mut rows = Rows::default();
    for (service, id) in [("payments", "a"), ("payments", "b"), ("carts", "a")] {
        let instance = state::Instance {
            id: id.to_owned(),
            ip: "10.0.0.7".to_owned(),
            port: 9080,
            zone: "eu-1".to_owned(),
            metadata: vec![state::Pair { key: "version".to_owned(), value: "2".to_owned() }],
            registered_at: 1_000,
            ..Default::default()
        };
        let key = keys::instance(service, id);
        rows.put(PartitionKey::of_key(service), key, instance.encode_to_vec());
    }
    let sql = sql_with(rows, Default::default());
    let found = sql.rows("select service_id, id, ip, port, region, zone, metadata, registered_at, last_heartbeat_at from sys_instances where service_id = 'carts'");
    assert_eq!(
        found.await,
        [json!({
            "service_id": "carts", "id": "a", "ip": "10.0.0.7", "port": 9080,
            "zone": "eu-1", "metadata": ["version=2"], "registered_at": "1970-01-01T00:00:01Z",
            "last_heartbeat_at": "1970-01-01T00:00:02Z",
        })]
    );
    assert_eq!(sql.count("select count(*) from sys_instances").await, 3);
}
