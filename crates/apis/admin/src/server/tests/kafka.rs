//! Kafka clusters and subscriptions. The expected texts are those that clients know.

use super::*;

const BROKERS: &str = "bootstrap.servers";

async fn with_a_cluster() -> Api {
    let api = api();
    api.register(json!({"uri": "http://endpoint:9080/"})).await;
    let body = json!({"name": "my-cluster", "properties": {BROKERS: "b:9092", "sasl.password": "secret"}});
    let json = [("content-type", "application/json")];
    let (status, location, _) = api.raw("POST", "/kafka-clusters", &json, body.to_string()).await;
    assert_eq!((status, location.as_str()), (201, "kafka-clusters/my-cluster"));
    api
}

async fn subscribe(api: &Api, source: &str, sink: &str) -> (u16, String) {
    let body = json!({"source": source, "sink": sink, "options": {"auto.offset.reset": "earliest", "x.secret": "y"}});
    api.ask("POST", "/subscriptions", body).await
}

#[tokio::test]
async fn a_kafka_cluster_is_shown_without_its_secrets() {
    let api = with_a_cluster().await;
    check(
        api.get("/kafka-clusters").await,
        "no id",
        expect![[r#"
            200 {"clusters":[{"name":"my-cluster","properties":{"bootstrap.servers":"b:9092","sasl.password":"***"},"created_at":"TIME"}]}
        "#]],
    );
    let patch = json!({"properties": {"metadata.broker.list": "c:9092"}});
    check(
        api.ask("PATCH", "/v3/kafka-clusters/my-cluster", patch).await,
        "no id",
        expect![[r#"
            200 {"name":"my-cluster","properties":{"metadata.broker.list":"c:9092"},"created_at":"TIME"}
        "#]],
    );
    check(
        api.get("/kafka-clusters/my-cluster").await,
        "no id",
        expect![[r#"
            200 {"name":"my-cluster","properties":{"metadata.broker.list":"c:9092"},"created_at":"TIME","subscriptions":[]}
        "#]],
    );
    assert_eq!(api.ask("DELETE", "/kafka-clusters/my-cluster", Value::Null).await, (202, String::new()));
}

#[tokio::test]
async fn a_masked_secret_in_an_update_keeps_its_value() {
    let api = with_a_cluster().await;
    let patch = json!({"properties": {BROKERS: "b:9093", "sasl.password": "***"}});
    let patched = api.ask("PATCH", "/kafka-clusters/my-cluster", patch).await;
    assert_eq!(patched.0, 200);
    let schema = api.schema();
    let properties = &schema.kafka_cluster("my-cluster").unwrap().properties;
    assert_eq!(properties["sasl.password"], "secret");
    assert_eq!(properties[BROKERS], "b:9093");
}

#[tokio::test]
async fn the_credentials_in_a_url_are_masked_and_survive_an_update() {
    const NAME: &str = "sasl.oauthbearer.token.endpoint.url";
    const URL: &str = "https://ada:hidden@provider/token?key=hidden";
    let api = with_a_cluster().await;
    let update =
        |url| api.ask("PATCH", "/kafka-clusters/my-cluster", json!({"properties": {BROKERS: "b:1", NAME: url}}));
    for sent in [URL, "https://***@provider/token?***"] {
        let (status, shown) = update(sent).await;
        assert!(status == 200 && shown.contains("https://***@provider/token?***"), "{status} {shown}");
        assert_eq!(api.schema().kafka_cluster("my-cluster").unwrap().properties[NAME], URL);
    }
}

#[tokio::test]
async fn invalid_kafka_clusters_are_rejected() {
    let api = with_a_cluster().await;
    let post = |body| api.ask("POST", "/kafka-clusters", body);
    check_error(
        post(json!({"name": "my-cluster", "properties": {BROKERS: "b:1"}})).await,
        409,
        "kafka cluster 'my-cluster' already exists in schema registry",
    );
    check_error(
        post(json!({"name": "nob", "properties": {}})).await,
        400,
        "kafka cluster 'nob' properties must contain either 'bootstrap.servers' or 'metadata.broker.list'",
    );
    let (status, text) = post(json!({"name": "no host", "properties": {BROKERS: "x"}})).await;
    assert_eq!(status, 422);
    assert!(text.starts_with("field `name`: invalid uri character"), "{text}");
    check_error(api.get("/kafka-clusters/nosuch").await, 404, "The requested Kafka cluster 'nosuch' does not exist");
    check_error(
        api.ask("PATCH", "/kafka-clusters/nosuch", json!({"properties": {BROKERS: "x"}})).await,
        404,
        "not found in the schema registry: kafka cluster 'nosuch'",
    );
    check_error(
        api.ask("DELETE", "/kafka-clusters/nosuch", Value::Null).await,
        404,
        "not found in the schema registry: kafka cluster named 'nosuch'",
    );
}

#[tokio::test]
async fn a_subscription_is_shown_until_it_is_deleted() {
    let api = with_a_cluster().await;
    let (status, body) = subscribe(&api, "kafka://my-cluster/orders", "service://greeter/greet").await;
    assert_eq!(status, 201, "{body}");
    let made: Value = serde_json::from_str(&body).unwrap();
    let id = made["id"].as_str().unwrap();
    assert!(id.starts_with("sub_1"));
    check(
        (status, body.clone()),
        id,
        expect![[r#"
            201 {"id":"ID","source":"kafka://my-cluster/orders","sink":"service://greeter/greet","options":{"auto.offset.reset":"earliest","client.id":"restate","group.id":"ID","x.secret":"***"}}
        "#]],
    );
    let one = format!("/subscriptions/{id}");
    assert_eq!(api.get(&one).await, (200, body.clone()));
    let listed = format!("{{\"subscriptions\":[{body}]}}");
    for path in [
        "/subscriptions",
        "/subscriptions?source=kafka://my-cluster/orders",
        "/subscriptions?sink=service://greeter/greet",
    ] {
        assert_eq!(api.get(path).await, (200, listed.clone()), "{path}");
    }
    assert_eq!(api.get("/subscriptions?sink=service://greeter/other").await.1, r#"{"subscriptions":[]}"#);
    let shown = api.get("/kafka-clusters/my-cluster?include_subscriptions=true").await.1;
    assert!(shown.contains(&body), "{shown}");
    check_error(
        api.ask("DELETE", "/kafka-clusters/my-cluster", Value::Null).await,
        409,
        &format!(
            "Removing the kafka cluster 'my-cluster' leads to subscription '{id}' being orphan. Remove the subscription first, or use the 'force' flag."
        ),
    );
    assert_eq!(api.ask("DELETE", "/kafka-clusters/my-cluster?force=true", Value::Null).await.0, 202);
    assert_eq!(api.ask("DELETE", &one, Value::Null).await, (202, String::new()));
    check_error(
        api.ask("DELETE", &one, Value::Null).await,
        404,
        &format!("not found in the schema registry: subscription with id '{id}'"),
    );
    check_error(api.get(&one).await, 404, &format!("The requested subscription '{id}' does not exist"));
    assert_eq!(
        api.get("/subscriptions/rubbish").await,
        (400, "Invalid URL: Cannot parse `subscription` with value `rubbish`: bad format".to_owned())
    );
}

#[tokio::test]
async fn a_lost_acknowledgement_does_not_create_a_second_subscription() {
    let api = with_a_cluster().await;
    *api.write_outcomes.lock().unwrap() = vec![WriteOutcome::Unknown, WriteOutcome::Conflict];
    let made = subscribe(&api, "kafka://my-cluster/orders", "service://greeter/greet").await;
    assert_eq!(made.0, 201);
    let listed: Value = serde_json::from_str(&api.get("/subscriptions").await.1).unwrap();
    assert_eq!(listed["subscriptions"].as_array().unwrap().len(), 1);
    *api.write_outcomes.lock().unwrap() = vec![WriteOutcome::Unknown];
    let body = json!({"name": "second", "properties": {BROKERS: "b:1"}});
    assert_eq!(api.ask("POST", "/kafka-clusters", body).await.0, 201);
    *api.write_outcomes.lock().unwrap() = vec![WriteOutcome::Unknown];
    assert_eq!(api.ask("DELETE", "/kafka-clusters/second", Value::Null).await.0, 202);
}

#[tokio::test]
async fn invalid_subscriptions_are_rejected() {
    let api = with_a_cluster().await;
    let good_source = "kafka://my-cluster/orders";
    let good_sink = "service://greeter/greet";
    for (source, sink, message) in [
        ("kafka://nope/orders", good_sink, r#"Kafka cluster 'nope' not found. Available clusters: ["my-cluster"]"#),
        (
            "http://my-cluster/orders",
            good_sink,
            "[META0009] invalid source URI 'http://my-cluster/orders': must have a scheme segment, with supported schemes: [kafka].",
        ),
        (
            "kafka:my-cluster",
            good_sink,
            "[META0009] invalid source URI 'kafka:my-cluster': must have a scheme segment, with supported schemes: [kafka].",
        ),
        (
            good_source,
            "http://greeter/greet",
            "[META0009] invalid sink URI 'http://greeter/greet': must have a scheme segment, with supported schemes: [service].",
        ),
        (
            good_source,
            "service://nope/greet",
            "[META0009] invalid sink URI 'service://nope/greet': cannot find service/handler specified in the sink URI.",
        ),
        (
            good_source,
            "service://greeter",
            "[META0009] invalid sink URI 'service://greeter/': cannot find service/handler specified in the sink URI.",
        ),
    ] {
        let refused = subscribe(&api, source, sink).await;
        assert_eq!(refused.1.contains("\"restate_code\":\"META0009\""), message.starts_with('['));
        check_error(refused, 400, message);
    }
    let (status, text) = subscribe(&api, "not a uri", good_sink).await;
    assert_eq!(status, 422);
    assert!(text.contains("`source`: invalid uri character"), "{text}");
}

#[tokio::test]
async fn a_repeated_request_returns_the_existing_subscription() {
    let api = with_a_cluster().await;
    let create = async |topic: &str, options: Value| {
        let source = format!("kafka://my-cluster/{topic}");
        let body = json!({"source": source, "sink": "service://greeter/greet", "options": options});
        let request = http::Request::post("/subscriptions");
        let request = request.header("content-type", "application/json");
        let request = request.body(Body::from(body.to_string())).unwrap();
        let response = api.router.clone().oneshot(request).await.unwrap();
        assert_eq!(response.status(), 201);
        let header = |name| Some(response.headers().get(name)?.to_str().unwrap().to_owned());
        (header("location").unwrap(), header("warning"))
    };
    let (first, warning) = create("orders", json!({"fetch.wait.max.ms": "5"})).await;
    assert_eq!(warning, None);
    let (again, warning) = create("orders", json!({"fetch.wait.max.ms": "5"})).await;
    assert_eq!(again, first);
    assert!(warning.unwrap().contains("exists already"));
    assert_eq!(api.schema().subscriptions().count(), 1);

    assert_eq!(create("letters", Value::Null).await.1, None);
    assert_eq!(api.schema().subscriptions().count(), 2);
}

#[tokio::test]
async fn a_second_subscription_of_a_topic_and_a_handler_needs_its_own_id() {
    let api = with_a_cluster().await;
    let mut body = json!({"source": "kafka://my-cluster/orders", "sink": "service://greeter/greet"});
    assert_eq!(api.ask("POST", "/subscriptions", body.clone()).await.0, 201);
    let first = api.schema().subscriptions().next().unwrap().id;

    body["options"] = json!({"group.id": "audit"});
    let (status, text) = api.ask("POST", "/subscriptions", body.clone()).await;
    assert!(status == 409 && text.contains(&format!("again with the id '{first}'")), "{status} {text}");
    assert_eq!(api.schema().subscriptions().count(), 1);

    let mut with_id = body.clone();
    with_id["id"] = json!(text.split_once("such as '").unwrap().1.split_once('\'').unwrap().0);
    let second = api.ask("POST", "/subscriptions", with_id).await;
    assert_eq!(second.0, 201, "{}", second.1);
    assert_eq!(api.ask("POST", "/subscriptions", body).await, second);
    assert_eq!(api.schema().subscriptions().count(), 2);
}

#[tokio::test]
async fn two_handlers_cannot_read_a_topic_with_one_group() {
    let api = with_a_cluster().await;
    api.services.lock().unwrap()[0]["handlers"] = json!([{"name": "greet"}, {"name": "audit"}]);
    api.register(json!({"uri": "http://other:9080/"})).await;
    let create = async |topic: &str, handler: &str, group: &str| {
        let source = format!("kafka://my-cluster/{topic}");
        let sink = format!("service://greeter/{handler}");
        api.ask("POST", "/subscriptions", json!({"source": source, "sink": sink, "options": {"group.id": group}})).await
    };
    assert_eq!(create("orders", "greet", "shop").await.0, 201);
    let (status, text) = create("orders", "audit", "shop").await;
    assert!(status == 409 && text.contains("its own `group.id`"), "{status} {text}");
    assert_eq!(api.schema().subscriptions().count(), 1);
    assert_eq!(create("orders", "audit", "audit").await.0, 201);
    assert_eq!(create("refunds", "audit", "shop").await.0, 201);
}

#[tokio::test]
async fn a_subscription_can_be_created_again_with_its_id() {
    let api = with_a_cluster().await;
    let id = "sub_13unt3m5iEdxEdREQi5W8eZ";
    let body = json!({"id": id, "source": "kafka://my-cluster/orders", "sink": "service://greeter/greet"});
    let create = async || api.ask("POST", "/subscriptions", body.clone()).await;
    let (status, created) = create().await;
    assert_eq!(status, 201);
    assert!(created.contains(&format!("\"group.id\":\"{id}\"")), "{created}");
    assert_eq!(create().await, (201, created.clone()));
    let other = json!({"id": id, "source": "kafka://my-cluster/other", "sink": "service://greeter/greet"});
    check_error(
        api.ask("POST", "/subscriptions", other).await,
        409,
        &format!("[META0009] subscription {id} already exists"),
    );
    let path = format!("/subscriptions/{id}");
    assert_eq!(api.ask("DELETE", &path, Value::Null).await.0, 202);
    assert_eq!(create().await, (201, created));
    let invalid = json!({"id": "x", "source": "kafka://my-cluster/orders", "sink": "service://greeter/greet"});
    let (status, text) = api.ask("POST", "/subscriptions", invalid).await;
    assert_eq!(status, 422);
    assert!(text.contains("`id`: bad format"), "{text}");
}

#[tokio::test]
async fn a_deployment_stays_for_a_subscription_to_a_dropped_handler() {
    let api = with_a_cluster().await;
    let path = format!("/deployments/{}", api.schema().service("greeter").unwrap().deployment);
    assert_eq!(subscribe(&api, "kafka://my-cluster/orders", "service://greeter/greet").await.0, 201);
    for service in api.services.lock().unwrap().as_array_mut().unwrap() {
        service["handlers"][0]["name"] = "renamed".into();
    }
    api.register(json!({"uri": "http://second/"})).await;
    let (status, text) = api.ask("DELETE", &path, Value::Null).await;
    assert!(status == 409 && text.contains("subscription sub_"), "{text}");
}
