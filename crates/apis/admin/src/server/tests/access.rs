//! Tokens and grants.

use abide_access::{Grant, Mode, PortKind, Role, Sender, Target, Tokens};
use abide_audit::AuditLog;
use axum::middleware::from_fn_with_state;
use axum::routing::post;
use expect_test::expect_file;
use http::Method;

use super::*;
use crate::authorize::{authorize, state_of};
use crate::permission::{Permission, Resource};

const GRANTS: [&str; 8] = [
    "caller",
    "viewer",
    "developer",
    "operator",
    "admin",
    "viewer on Checkout",
    "developer on Checkout",
    "operator on Checkout/pay",
];

/// Access control with one token for each grant, and the senders with these tokens.
async fn tokens(mode: Mode) -> (AccessControl, Vec<Sender>) {
    let mut tokens = Tokens::default();
    let requests = GRANTS.map(|text| {
        let grant: Grant = text.parse().unwrap();
        let secret = tokens.create(text, [grant], 0, None).unwrap();
        let request = http::Request::builder().header("authorization", format!("Bearer {secret}"));
        request.body(()).unwrap().into_parts().0
    });
    let access = AccessControl::new(mode);
    access.set_tokens(&tokens);
    let mut senders = Vec::new();
    for request in &requests {
        senders.push(access.identify(request, PortKind::Control, None, None).await);
    }
    (access, senders)
}

/// A server that requires tokens, and the secret of a token for each grant.
fn api_with_tokens() -> (Api, [String; GRANTS.len()]) {
    let mut tokens = Tokens::default();
    let secrets = GRANTS.map(|text| tokens.create(text, [text.parse::<Grant>().unwrap()], 0, None).unwrap());
    let access = AccessControl::new(Mode::Required);
    access.set_tokens(&tokens);
    let api = with_ports(Ports { access: Some(access), ..Ports::default() });
    (api, secrets)
}

/// The table has a line for each route, so that each new or changed permission is reviewed.
#[tokio::test]
async fn every_route_has_a_permission_for_each_grant_and_mode() {
    let RouteTable { paths: routes, policies, .. } = crate::server::routes(ApiVersion::Current);
    assert!(routes.len() > 30, "{routes:?}");
    let modes = [tokens(Mode::Off).await, tokens(Mode::Watch).await, tokens(Mode::Required).await];
    let mut table = String::new();
    for (path, method) in routes.iter().flat_map(|path| [(path, Method::GET), (path, Method::POST)]) {
        let requested = path.replace("{service}", "Checkout").replace("{handler}", "pay");
        let (route, policy) = policies.iter().find(|(route, _)| route.replace("{*", "{") == *path).unwrap();
        let permission = policy.permission(&method, route, &requested);
        let mut note = "";
        let (action, target) = match permission {
            Permission::Open => {
                table += &format!("{method} {path}: everyone\n");
                continue;
            }
            Permission::For(action, Resource::Known(target)) => (action, target),
            Permission::For(action, Resource::State(service) | Resource::Definition(service)) => {
                (action, state_of(service, None))
            }
            // Depends on the target of the invocation.
            Permission::For(action, Resource::Invocation(_)) => (action, Target::Cluster),
            Permission::For(action, Resource::Each) => {
                note = " (only what the grant covers)";
                (action, Target::Anything)
            }
        };
        let allowed = modes.each_ref().map(|(access, senders)| {
            let grants = GRANTS.iter().zip(senders);
            let allowed = grants.filter(|(_, sender)| access.allow(sender, action, &target).is_ok());
            allowed.map(|(grant, _)| *grant).collect::<Vec<_>>()
        });
        let [off, watch, required] = allowed;
        assert_eq!((off.len(), watch.len()), (GRANTS.len(), GRANTS.len()));
        table += &format!("{method} {path}: {}{note}\n", required.join(", "));
    }
    expect_file!["access_table.txt"].assert_eq(&table);
}

/// No handler accepts these methods, so the answer shows only whether the request was authorized.
#[tokio::test]
async fn the_server_applies_the_table_under_each_prefix() {
    let (api, secrets) = api_with_tokens();
    for line in include_str!("access_table.txt").lines() {
        let (request, allowed) = line.trim_end_matches(" (only what the grant covers)").split_once(": ").unwrap();
        let (method, path) = request.split_once(' ').unwrap();
        let method = if method == "GET" { "TRACE" } else { "LOCK" };
        let path = path.replace("{service}", "Checkout").replace("{handler}", "pay").replace(['{', '}'], "");
        for prefix in ["", "/v2", "/v5"] {
            for (grant, secret) in GRANTS.iter().zip(&secrets) {
                let authorization = format!("Bearer {secret}");
                let headers = [("authorization", authorization.as_str())];
                let (status, ..) = api.raw(method, &format!("{prefix}{path}"), &headers, String::new()).await;
                let is_listed = allowed.split(", ").any(|listed| listed == *grant || listed == "everyone");
                // The routes of state check limited grants themselves, because only they know the scope.
                let is_allowed = is_listed || path.contains("/state") && *grant == "operator on Checkout/pay";
                assert_eq!(status, if is_allowed { 405 } else { 403 }, "{grant}: {method} {prefix}{path}");
            }
        }
    }
}

#[tokio::test]
async fn each_reader_learns_that_a_path_does_not_exist() {
    let (api, secrets) = api_with_tokens();
    for (method, path) in [("GET", "/services/Checkout/"), ("POST", "/deployments/"), ("GET", "/v2/servces")] {
        assert_eq!(api.raw(method, path, &[], String::new()).await.0, 401, "{path}");
        for (grant, secret) in GRANTS.iter().zip(&secrets).filter(|(grant, _)| !grant.starts_with("caller")) {
            let authorization = format!("Bearer {secret}");
            let (status, ..) = api.raw(method, path, &[("authorization", &authorization)], String::new()).await;
            assert_eq!(status, 404, "{grant}: {method} {path}");
        }
    }
}

#[tokio::test]
async fn a_route_without_a_policy_changes_something_only_for_operators_of_the_cluster() {
    let (mut api, secrets) = api_with_tokens();
    let without_policies = from_fn_with_state((api.context.clone(), Arc::default()), authorize);
    api.router = Router::new().route("/undeclared", post(async || ())).layer(without_policies);
    let mut allowed = Vec::new();
    for (grant, secret) in GRANTS.iter().zip(&secrets) {
        let authorization = format!("Bearer {secret}");
        let (status, ..) = api.raw("POST", "/undeclared", &[("authorization", &authorization)], String::new()).await;
        if status == 200 {
            allowed.push(*grant);
        }
    }
    assert_eq!(allowed, ["operator", "admin"]);
}

#[tokio::test]
async fn requests_need_a_token_with_a_suitable_grant() {
    let mut tokens = Tokens::default();
    let alice = tokens.create("alice", [Role::Viewer], 0, None).unwrap();
    let grant: Grant = "operator on counter".parse().unwrap();
    let bob = tokens.create("bob", [grant], 0, None).unwrap();
    let grant: Grant = "operator on other".parse().unwrap();
    let eve = tokens.create("eve", [grant], 0, None).unwrap();
    let access = AccessControl::new(Mode::Required);
    access.set_tokens(&tokens);
    let api = with_ports(Ports { access: Some(access), ..Ports::default() });
    let kill = format!("/invocations/{}/kill", known_id());
    let [alice, bob, eve] = [alice, bob, eve].map(|secret| format!("Bearer {secret}"));
    for (method, path, authorization, status) in [
        ("GET", "/version", "", 200),
        ("GET", "/services", "", 401),
        ("GET", "/services", "Bearer abide_x", 401),
        ("GET", "/services", alice.as_str(), 200),
        ("PATCH", kill.as_str(), alice.as_str(), 403),
        ("PATCH", kill.as_str(), bob.as_str(), 200),
        ("PATCH", kill.as_str(), eve.as_str(), 403),
        ("GET", "/services", bob.as_str(), 200),
        ("GET", "/metrics", bob.as_str(), 403),
    ] {
        let headers = [("authorization", authorization)];
        let answer = api.raw(method, path, &headers, String::new()).await;
        assert_eq!(answer.0, status, "{method} {path} {authorization:?}: {}", answer.2);
    }
}

/// The fake cluster has one invocation, of `counter`, and offers the service `greeter`.
#[tokio::test]
async fn lists_contain_only_what_the_grant_covers() {
    let mut tokens = Tokens::default();
    let secrets = ["admin", "operator on greeter", "operator on counter", "operator on counter/x"].map(|grant| {
        let grant: Grant = grant.parse().unwrap();
        let secret = tokens.create(&grant.to_string(), [grant], 0, None);
        format!("Bearer {}", secret.unwrap())
    });
    let access = AccessControl::new(Mode::Required);
    access.set_tokens(&tokens);
    let api = with_ports(Ports { access: Some(access), ..Ports::default() });
    let ask = async |authorization: &str, method: &str, path: &str, body: Value| {
        let headers = [("authorization", authorization), ("content-type", "application/json")];
        let (status, _, body) = api.raw(method, path, &headers, body.to_string()).await;
        let body: Value = serde_json::from_str(&body).unwrap_or_else(|_| panic!("{status} {body}"));
        (status, body)
    };
    let [admin, greeter, counter, handler] = secrets.each_ref().map(String::as_str);
    let registered = ask(admin, "POST", "/deployments", json!({"uri": "http://a/"})).await;
    assert_eq!(registered.0, 201, "{}", registered.1);
    let deployment = format!("/deployments/{}", registered.1["id"].as_str().unwrap());
    let batch = "/internal/invocations_batch_operations/cancel";
    let ids = json!({"invocation_ids": [known_id().to_string()]});
    let mut table = String::new();
    for (name, token) in [("admin", admin), ("greeter", greeter), ("counter", counter), ("counter/x", handler)] {
        for (method, path, member) in [
            ("GET", "/services", "services"),
            ("GET", "/deployments", "deployments"),
            ("GET", deployment.as_str(), "services"),
            ("GET", "/invocations", "invocations"),
            ("GET", "/api/v1/invocations/summary", "latest"),
            ("POST", batch, "succeeded"),
        ] {
            let (status, body) = ask(token, method, path, ids.clone()).await;
            let shown = match body[member].as_array() {
                Some(things) => things.len().to_string(),
                None => body["message"].as_str().unwrap().to_owned(),
            };
            let path = path.replace(&deployment, "/deployments/ID");
            table += &format!("{name} {path}: {status} {shown}\n");
        }
    }
    let table = table.replace(&deployment["/deployments/".len()..], "ID");
    expect![[r#"
        admin /services: 200 1
        admin /deployments: 200 1
        admin /deployments/ID: 200 1
        admin /invocations: 200 1
        admin /api/v1/invocations/summary: 200 1
        admin /internal/invocations_batch_operations/cancel: 200 1
        greeter /services: 200 1
        greeter /deployments: 200 1
        greeter /deployments/ID: 200 1
        greeter /invocations: 200 0
        greeter /api/v1/invocations/summary: 200 0
        greeter /internal/invocations_batch_operations/cancel: 200 0
        counter /services: 200 0
        counter /deployments: 200 0
        counter /deployments/ID: 404 The requested deployment 'ID' does not exist
        counter /invocations: 200 1
        counter /api/v1/invocations/summary: 200 1
        counter /internal/invocations_batch_operations/cancel: 200 1
        counter/x /services: 200 0
        counter/x /deployments: 200 0
        counter/x /deployments/ID: 404 The requested deployment 'ID' does not exist
        counter/x /invocations: 200 0
        counter/x /api/v1/invocations/summary: 200 0
        counter/x /internal/invocations_batch_operations/cancel: 200 0
    "#]]
    .assert_eq(&table);
}

/// An API that requires tokens, its tokens, and the header `authorization` for each grant.
fn with_grants<const N: usize>(grants: [&str; N]) -> (Api, Tokens, [String; N]) {
    let mut tokens = Tokens::default();
    let secrets = grants.map(|text| {
        let grant: Grant = text.parse().unwrap();
        format!("Bearer {}", tokens.create(text, [grant], 0, None).unwrap())
    });
    let access = AccessControl::new(Mode::Required);
    access.set_tokens(&tokens);
    let api = with_ports(Ports { access: Some(access), ..Ports::default() });
    (api, tokens, secrets)
}

#[tokio::test]
async fn only_clients_that_register_deployments_read_their_credentials() {
    let (api, _, [developer, others @ ..]) =
        with_grants(["developer", "viewer", "operator", "viewer on greeter", "developer on greeter"]);
    let ask = async |authorization: &str, method: &str, path: &str, body: String| {
        let headers = [("authorization", authorization), ("content-type", "application/json")];
        let (_, _, body) = api.raw(method, path, &headers, body).await;
        serde_json::from_str::<Value>(&body).unwrap()
    };
    let uri = "http://user:secret@a/b?code=secret";
    let headers = json!({"authorization": "Bearer secret", "x-other": "secret"});
    let body = json!({"uri": uri, "additional_headers": headers}).to_string();
    let registered = ask(&developer, "POST", "/deployments", body).await;
    let path = format!("/deployments/{}", registered["id"].as_str().unwrap());
    let whole = ask(&developer, "GET", &path, String::new()).await;
    assert_eq!(whole["uri"], uri);
    assert_eq!(whole["additional_headers"], headers);
    for token in &others {
        let list = ask(token, "GET", "/deployments", String::new()).await;
        let one = ask(token, "GET", &path, String::new()).await;
        for masked in [&list["deployments"][0], &one] {
            assert_eq!(masked["uri"], "http://***@a/b?***");
            assert_eq!(masked["additional_headers"]["authorization"], "***");
            assert!(!masked.to_string().contains("secret"), "{masked}");
        }
    }
}

#[tokio::test]
async fn a_refusal_does_not_reveal_whether_an_invocation_exists() {
    let (api, _, [token]) = with_grants(["operator on other"]);
    let headers = [("authorization", token.as_str())];
    let mut answers = Vec::new();
    for id in [known_id(), InvocationId::new(PartitionKey(9), [0; 16])] {
        let path = format!("/invocations/{id}/kill");
        let (status, _, body) = api.raw("PATCH", &path, &headers, String::new()).await;
        assert_eq!(status, 403);
        answers.push(body);
    }
    assert_eq!(answers[0], answers[1]);
}

#[tokio::test]
async fn a_stream_of_events_ends_when_its_token_is_revoked() {
    use futures::StreamExt as _;
    let (api, mut tokens, [token]) = with_grants(["viewer"]);
    let request = http::Request::get(format!("/api/v1/watch?id={}", known_id()));
    let request = request.header("authorization", token).body(Body::empty());
    let response = api.router.clone().oneshot(request.unwrap()).await.unwrap();
    assert_eq!(response.status(), 200);
    let mut events = response.into_body().into_data_stream();
    assert!(events.next().await.is_some());
    tokens.revoke("viewer").unwrap();
    api.context.access.set_tokens(&tokens);
    assert!(events.next().await.is_none());
}

#[tokio::test]
async fn changes_and_refusals_are_recorded() {
    let mut tokens = Tokens::default();
    let bob = tokens.create("bob", [Role::Operator], 0, None).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let audit = AuditLog::open(folder.path().to_owned()).unwrap();
    let access = AccessControl::new(Mode::Required).with_audit(audit.clone());
    access.set_tokens(&tokens);
    let api = with_ports(Ports { access: Some(access), ..Ports::default() });
    let authorization = format!("Bearer {bob}");
    let kill = format!("/invocations/{}/kill", known_id());
    for (method, path) in [("GET", "/services"), ("PATCH", kill.as_str()), ("POST", "/deployments")] {
        let headers = [("authorization", authorization.as_str())];
        api.raw(method, path, &headers, String::new()).await;
    }
    let recorded = audit.newest(10).await.into_iter().map(|entry| {
        let event = entry.event;
        format!("{} {}: {}", event.sender, event.action, event.result)
    });
    let refused = "refused: the token 'bob' needs the grant 'developer'";
    assert_eq!(
        recorded.collect::<Vec<_>>(),
        [format!("token bob PATCH {kill}: 200"), format!("token bob POST /deployments: {refused}"),]
    );
}
