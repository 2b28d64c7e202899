//! Groups of stuck invocations.

use abide_access::{Grant, Mode, Tokens};

use super::*;

/// Paused invocations in two partitions.
fn partitions() -> FakePartitions {
    let partitions = FakePartitions::new(2);
    let paused = [
        (0, ["Shop", "pay"], "order 1 is locked"),
        (u64::MAX, ["Shop", "pay"], "order ord-22 is locked\n at line 7"),
        (1, ["Shop", "pay"], "HTTP 503"),
        (2, ["Shop", "ship"], "order 3 is locked"),
        (3, ["Mail", "send"], "down"),
    ];
    for (key, handler, message) in paused {
        let id = InvocationId::new(PartitionKey(key), [1; 16]);
        partitions.insert_paused(id, handler, message);
    }
    partitions
}

#[tokio::test]
async fn incidents_cover_the_grant_and_a_search_finds_their_invocations() {
    let mut tokens = Tokens::default();
    let grants = ["viewer", "viewer on Mail", "viewer on Shop/ship"];
    let secrets = grants.map(|text| {
        let grant: Grant = text.parse().unwrap();
        format!("Bearer {}", tokens.create(text, [grant], 0, None).unwrap())
    });
    let access = AccessControl::new(Mode::Required);
    access.set_tokens(&tokens);
    let api = with_ports(Ports { partitions: Some(partitions()), access: Some(access), ..Ports::default() });
    let mut table = String::new();
    for (grant, secret) in grants.iter().zip(&secrets) {
        let get = async |path: &str| -> Value {
            let headers = [("authorization", secret.as_str())];
            let (_, _, body) = api.raw("GET", path, &headers, String::new()).await;
            serde_json::from_str(&body).unwrap()
        };
        let found = get("/api/v1/incidents").await;
        table += &format!("{grant}: complete {}\n", found["complete"]);
        for incident in found["incidents"].as_array().unwrap() {
            let id = incident["id"].as_str().unwrap();
            let members = get(&format!("/api/v1/invocations?incident={id}")).await;
            assert_eq!(members["count"], incident["count"], "{incident}");
            assert_eq!(members["invocations"][0]["incident"], id);
            table += &format!("  {id} {} {} {}\n", incident["count"], incident["handler"], incident["cause"]);
        }
    }
    // The ids must not change, because nodes of different versions have to agree on them.
    expect![[r#"
        viewer: complete true
          inc_24206faf9db1 2 "pay" "[500] order * is locked"
          inc_67cc890007f0 1 "send" "[500] down"
          inc_f346e072ae81 1 "pay" "[500] HTTP 503"
          inc_ed2089e7f964 1 "ship" "[500] order 3 is locked"
        viewer on Mail: complete true
          inc_67cc890007f0 1 "send" "[500] down"
        viewer on Shop/ship: complete true
          inc_ed2089e7f964 1 "ship" "[500] order 3 is locked"
    "#]]
    .assert_eq(&table);
}

#[tokio::test]
async fn an_invalid_incident_selects_nothing() {
    for id in ["", "inc_", "inc_12", "3fa2c19b07de"] {
        let (status, _) = api().get(&format!("/api/v1/invocations?incident={id}")).await;
        assert_eq!(status, 400, "{id}");
    }
}
