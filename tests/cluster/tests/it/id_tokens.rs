//! Deployments that accept only requests with a Google ID token, like a private service of Cloud Run.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path as FilePath, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};

use abide_test_cluster::{Answer, Cluster, Language, Options, Services, observe};
use axum::body::Body;
use axum::extract::{Path, RawQuery, Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};
use tokio::net::TcpListener;

/// The claims `{"exp":99999999999}` between an empty header and a signature.
const TOKEN: &str = "e30.eyJleHAiOjk5OTk5OTk5OTk5fQ.signature";

/// The requests for tokens, with their audiences.
type Asked = Arc<Mutex<Vec<String>>>;

/// Serves an application at a free port and returns `host:port`.
async fn serve(app: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move { axum::serve(listener, app).await });
    address
}

/// The metadata server of a machine in Google Cloud.
async fn metadata(
    State(asked): State<Asked>,
    Path(kind): Path<String>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Response {
    if headers.get("metadata-flavor").is_none() || kind != "identity" {
        return StatusCode::FORBIDDEN.into_response();
    }
    asked.lock().unwrap().push(query.unwrap_or_default());
    TOKEN.into_response()
}

/// Passes requests with the token on to the endpoint, and rejects others.
async fn front_end(State(endpoint): State<String>, request: Request) -> Response {
    let token = request.headers().get("x-serverless-authorization");
    if token.is_none_or(|token| token != &format!("Bearer {TOKEN}")) {
        return StatusCode::FORBIDDEN.into_response();
    }
    let (mut head, body) = request.into_parts();
    for header in ["host", "content-length", "transfer-encoding"] {
        head.headers.remove(header);
    }
    let path = head.uri.path_and_query().unwrap();
    // The endpoint supports only HTTP/2.
    let client = reqwest::Client::builder().http2_prior_knowledge().no_proxy().build().unwrap();
    let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
    let forwarded =
        client.request(head.method, format!("{endpoint}{path}")).headers(head.headers).body(body).send().await.unwrap();
    let mut response = Response::builder().status(forwarded.status());
    let headers = response.headers_mut().unwrap();
    headers.extend(forwarded.headers().clone());
    let body = forwarded.bytes().await.unwrap();
    response.body(Body::from(body)).unwrap()
}

/// Starts services behind the front end. Returns its URL and the services.
async fn private_services() -> (String, Services) {
    let services = Services::start(Language::Rust).await;
    let app = Router::new().fallback(front_end);
    let address = serve(app.with_state(services.uri())).await;
    (format!("http://{address}"), services)
}

async fn start(variables: &[(&str, &str)]) -> Cluster {
    let variables = variables.iter();
    let variables = variables.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let options = Options { environment: BTreeMap::from([(0, variables.collect())]), ..Options::small() };
    Cluster::start(1, options).await
}

async fn register(cluster: &Cluster, uri: &str, auth: Value) -> Answer {
    let url = format!("{}/deployments", cluster.admin(0));
    let body = json!({ "uri": uri, "use_http_11": true, "auth": auth });
    cluster.api().post(&url, &body).await
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_to_a_deployment_have_an_id_token() {
    let asked = Asked::default();
    let path = "/computeMetadata/v1/instance/service-accounts/default/{kind}";
    let app = Router::new().route(path, get(metadata));
    let host = serve(app.with_state(Arc::clone(&asked))).await;
    let (private, _services) = private_services().await;
    let cluster = start(&[("GCE_METADATA_HOST", &host)]).await;

    let rejected = register(&cluster, &private, Value::Null).await;
    assert!(rejected.text().contains("403"), "{}", rejected.text());
    let accepted = register(&cluster, &private, json!({ "GoogleIdToken": {} })).await;
    accepted.expect_success();
    let answer = cluster.call(0, "RustBasics/echo", &json!("hi")).await;
    assert_eq!(answer.expect_success(), "hi");

    let asked = asked.lock().unwrap().clone();
    assert_eq!(asked.len(), 1, "the token is used again: {asked:?}");
    assert!(asked[0].starts_with("audience=http%3A%2F%2F127.0.0.1"));
}

/// Runs `openssl` in a folder.
fn openssl(folder: &FilePath, arguments: &str) {
    let output = Command::new("openssl").args(arguments.split(' ')).current_dir(folder).output().unwrap();
    assert!(output.status.success(), "{arguments}: {output:?}");
}

/// Exchanges a request that is signed with the key in the folder for an access token.
async fn exchange(State(folder): State<PathBuf>, body: String) -> Json<Value> {
    let (_, assertion) = body.split_once("&assertion=").unwrap();
    let (message, signature) = assertion.rsplit_once('.').unwrap();
    fs::write(folder.join("message"), message).unwrap();
    fs::write(folder.join("signature"), decode(signature)).unwrap();
    openssl(&folder, "dgst -sha256 -verify public.pem -signature signature message");
    let claims = message.split_once('.').unwrap().1;
    let claims: Value = serde_json::from_slice(&decode(claims)).unwrap();
    assert_eq!(claims["iss"], "node@example.com");
    assert!(claims["scope"].is_string(), "{claims}");
    Json(json!({ "access_token": "access" }))
}

/// Issues an ID token of another account.
async fn impersonate(Path(account): Path<String>, headers: HeaderMap, Json(body): Json<Value>) -> Json<Value> {
    assert_eq!(account, "caller@example.com:generateIdToken");
    assert_eq!(headers["authorization"], "Bearer access");
    assert_eq!(body["audience"], "shop");
    Json(json!({ "token": TOKEN }))
}

/// Decodes base64 without padding, in the alphabet for URLs.
fn decode(text: &str) -> Vec<u8> {
    URL_SAFE_NO_PAD.decode(text).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_outside_of_google_cloud_uses_the_key_of_a_service_account() {
    let folder = tempfile::tempdir().unwrap();
    openssl(folder.path(), "genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048 -out private.pem");
    openssl(folder.path(), "pkey -in private.pem -pubout -out public.pem");
    let app = Router::new()
        .route("/token", post(exchange))
        .route("/v1/projects/-/serviceAccounts/{account}", post(impersonate))
        .with_state(folder.path().to_owned());
    let google = format!("http://{}/", serve(app).await);
    let file = folder.path().join("key.json");
    let key = json!({
        "type": "service_account",
        "client_email": "node@example.com",
        "private_key": fs::read_to_string(folder.path().join("private.pem")).unwrap(),
        "token_uri": format!("{google}token"),
    });
    fs::write(&file, "{").unwrap();

    let (private, _services) = private_services().await;
    let cluster = start(&[
        ("GOOGLE_APPLICATION_CREDENTIALS", file.to_str().unwrap()),
        ("CLOUDSDK_API_ENDPOINT_OVERRIDES_IAMCREDENTIALS", &google),
    ])
    .await;
    let auth = json!({ "GoogleIdToken": {
        "audience": "shop",
        "impersonate_service_account": "caller@example.com",
    }});
    observe::problem(&cluster, 0, "credential-invalid").await;
    fs::write(&file, key.to_string()).unwrap();
    observe::healthy(&cluster).await;
    // The node keeps the key for its first token.
    fs::remove_file(&file).unwrap();
    observe::problem(&cluster, 0, "credential-invalid").await;
    register(&cluster, &private, auth).await.expect_success();
    let answer = cluster.call(0, "RustBasics/echo", &json!("hi")).await;
    assert_eq!(answer.expect_success(), "hi");
}
