//! Lists the routes of each port, from the server or its source, so that a new route cannot be left out.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use abide_test_cluster::Cluster;
use http::Method;
use regex::Regex;

/// A request, and whether each peer may send it.
pub(super) struct Route {
    pub(super) method: Method,
    pub(super) path: String,
    pub(super) is_grpc: bool,
    pub(super) is_open: bool,
}

/// The paths of the admin API that need no credential.
const OPEN_AT_ADMIN: [&str; 5] = ["/health", "/version", "/metrics", "/cluster-health", "/api/v1/cluster/stats"];
/// The page of the web UI has no data, and needs no credential because it asks for one.
const WEB_UI: [&str; 4] = ["/", "/ui", "/ui/", "/ui/cluster"];
/// The other paths of the admin API that its OpenAPI document does not have.
const UNDOCUMENTED_AT_ADMIN: [&str; 2] = ["/v1/services", "/no/such/path"];
/// The paths of the node port that need no credential.
const OPEN_AT_NODE_PORT: [&str; 4] = ["/health", "/health/live", "/health/ready", "/metrics"];

/// The variant of a `Route` in the source of the ingress, a request for it, and whether each peer may send that.
const INGRESS: [(&str, &str, &str, bool); 15] = [
    ("Invoke", "POST", "/DrillCounter/a/get", true),
    ("Invoke", "POST", "/restate/send/DrillCounter/a/get", true),
    ("Get", "GET", "/restate/invocation/DrillCounter/a/get/key/output", true),
    ("GetByBody", "POST", "/restate/output", true),
    ("LookUp", "POST", "/restate/lookup", true),
    ("Awakeable", "POST", "/restate/awakeables/x/resolve", true),
    ("Health", "GET", "/restate/health", true),
    ("NodeHealth", "GET", "/health", true),
    ("ClusterStats", "GET", "/api/v1/cluster/stats", true),
    ("Discovery", "GET", "/api/v1/discovery/instances/payments", true),
    ("Subscription", "GET", "/api/v1/discovery/subscribe/payments", true),
    ("Instances", "POST", "/api/v1/registry/instances", false),
    ("Instances", "POST", "//api/v1/registry/instances/", false),
    ("Instance", "PUT", "/api/v1/registry/instances/payments/a", false),
    ("Instance", "DELETE", "/api/v1/registry/instances/payments/a", false),
];

fn source(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates").join(path)).unwrap()
}

fn captures(pattern: &str, text: &str) -> Vec<String> {
    Regex::new(pattern).unwrap().captures_iter(text).map(|found| found[1].to_owned()).collect()
}

fn http(method: &str, path: &str, is_open: bool) -> Route {
    Route { method: method.to_uppercase().parse().unwrap(), path: path.to_owned(), is_grpc: false, is_open }
}

/// The methods of all services in a file of Protocol Buffers.
fn grpc(file: &str, is_open: bool) -> Vec<Route> {
    let package = captures(r"(?m)^package (.+);", file).remove(0);
    let mut routes = Vec::new();
    for service in captures(r"(?ms)^service (.+?)^\}", file) {
        let name = service.split(' ').next().unwrap();
        let paths =
            captures(r"(?m)^ *rpc (\w+)", &service).into_iter().map(|method| format!("/{package}.{name}/{method}"));
        routes.extend(paths.map(|path| Route { method: Method::POST, path, is_grpc: true, is_open }));
    }
    routes
}

pub(super) fn of_ingress() -> Vec<Route> {
    let mut variants = BTreeSet::new();
    for file in ["path.rs", "registry.rs"] {
        let body =
            captures(r"(?ms)^pub\(crate\) enum Route\b(.+?)^\}", &source(&format!("apis/ingress-http/src/{file}")));
        variants.extend(captures(r"(?m)^    ([A-Z]\w+)", &body[0]));
    }
    let known: BTreeSet<String> = INGRESS.iter().map(|(variant, ..)| (*variant).to_owned()).collect();
    assert_eq!(variants, known, "add each route of the ingress to the table");
    let mut routes: Vec<Route> =
        INGRESS.iter().map(|(_, method, path, is_open)| http(method, path, *is_open)).collect();
    for method in ["GET", "HEAD", "PUT", "POST", "DELETE"] {
        routes.push(http(method, "/api/v1/streams/DrillCounter/a/chat", true));
    }
    routes.extend(grpc(&source("apis/ingress-grpc/proto/ingestion.proto"), true));
    routes
}

/// A test of the admin API checks that its document has all its routes.
pub(super) async fn of_admin(cluster: &Cluster) -> Vec<Route> {
    let document = cluster.api().get(&format!("{}/openapi", cluster.admin(0))).await.expect_success();
    let parameter = Regex::new(r"\{[^}]+\}").unwrap();
    let mut routes: Vec<Route> = UNDOCUMENTED_AT_ADMIN.iter().map(|path| http("GET", path, false)).collect();
    routes.extend(WEB_UI.map(|path| http("GET", path, true)));
    for (path, methods) in document["paths"].as_object().unwrap() {
        let is_open = OPEN_AT_ADMIN.contains(&path.as_str());
        let path = parameter.replace_all(path, "x");
        for method in methods.as_object().unwrap().keys() {
            routes.extend(["", "/v2"].map(|prefix| http(method, &format!("{prefix}{path}"), is_open)));
        }
    }
    assert!(routes.len() > 150, "{}", routes.len());
    routes
}

pub(super) fn of_node_port() -> Vec<Route> {
    let paths = captures(r#"\.route\("([^"]+)""#, &source("node/composition/src/listen/routes.rs"));
    assert_eq!(paths, OPEN_AT_NODE_PORT, "add each path of the node port to the table");
    let mut routes: Vec<Route> = paths.iter().map(|path| http("GET", path, true)).collect();
    routes.push(http("GET", "/no/such/path", false));
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates/foundations/rpc/proto");
    for file in fs::read_dir(folder).unwrap() {
        routes.extend(grpc(&fs::read_to_string(file.unwrap().path()).unwrap(), false));
    }
    assert!(routes.len() > 50, "{}", routes.len());
    routes
}
