//! A running cluster enables and disables protection, and renews certificates and tokens. No request of a client with
//! credentials may fail meanwhile.

use std::fs;
use std::path::Path;
use std::time::Duration;

use abide_test_cluster::drill::{self, Ledger, wait_until_known};
use abide_test_cluster::observe::{self, eventually, require, until};
use abide_test_cluster::{Api, Certificates, Clients, Cluster, CommandLine, Load, Options, ToolOutput};
use http::Method;

const NODES: usize = 3;
const USERS_PER_INGRESS: usize = 2;
const DEADLINE: Duration = Duration::from_secs(30);

/// The values of `tls.mode` and `access.mode`.
type Modes = (&'static str, &'static str);

const UNPROTECTED: Modes = ("off", "off");
const BOTH: Modes = ("accept", "watch");
const PROTECTED: Modes = ("required", "required");

/// A cluster with an authority, a certificate for each node, and a token for clients.
struct Secured {
    cluster: Cluster,
    certificates: Certificates,
    ledger: Ledger,
    /// Clients send it in all modes.
    token: String,
    /// Whether a node may require TLS. Otherwise, a node may not support it.
    has_tls: bool,
}

impl Secured {
    async fn start(modes: Modes) -> Self {
        let cluster = Cluster::prepare(NODES, Options::small());
        let certificates = Certificates::create(&cluster).await;
        let mut secured = Self {
            cluster,
            certificates,
            ledger: Ledger::default(),
            token: String::new(),
            has_tls: modes == PROTECTED,
        };
        for node in 0..NODES {
            secured.set_modes(node, modes);
        }
        secured.cluster.start_nodes().await;
        secured.ledger = drill::register(&secured.cluster).await;
        for node in 0..NODES {
            wait_until_known(&secured.cluster, node).await;
        }
        secured.token = secured.create_token("users").await;
        secured
    }

    /// The test registers its services without TLS, and then restarts all nodes.
    async fn start_protected() -> Self {
        let mut secured = Self::start(BOTH).await;
        for node in 0..NODES {
            secured.cluster.kill(node);
            secured.set_modes(node, PROTECTED);
        }
        for node in 0..NODES {
            secured.cluster.start_node(node);
        }
        secured.has_tls = true;
        secured.wait_until_healthy().await;
        secured
    }

    async fn create_token(&self, name: &str) -> String {
        let create = ["access", "token", "create", name, "--grant", "admin"];
        let output = self.tool(0, &create).await;
        assert_eq!(output.code, Some(0), "{}", output.stderr);
        output.stdout.trim().to_owned()
    }

    /// Runs `abidectl` against a node, with a certificate if necessary.
    async fn tool(&self, node: usize, arguments: impl CommandLine) -> ToolOutput {
        let certificates = ["--certificates", self.certificates.folder()];
        let with_tls = [certificates.to_vec(), arguments.words()].concat();
        if self.has_tls { self.cluster.tool(node, &with_tls).await } else { self.cluster.tool(node, arguments).await }
    }

    /// Waits until the status at a node contains `text`, and returns it.
    async fn status_shows(&self, node: usize, text: &str) -> String {
        eventually(text, async || {
            let status = self.tool(node, "status").await;
            require(status.stdout.contains(text), &status).map(|()| status.stdout)
        })
        .await
    }

    /// Changes the modes of a node from its next start.
    fn set_modes(&mut self, node: usize, (tls, access): Modes) {
        let mut variables = self.certificates.variables(self.cluster.name(node), tls);
        variables.push(("ABIDE_ACCESS__MODE".to_owned(), access.to_owned()));
        self.cluster.set_environment(node, variables);
    }

    /// Changes the modes of all nodes, one after the other, while clients use them.
    async fn change(&mut self, modes: Modes, users: &Clients) {
        users.wait_for_progress("before the change").await;
        self.has_tls |= modes == PROTECTED;
        for node in 0..NODES {
            self.set_modes(node, modes);
            self.restart(node, users).await;
        }
        self.has_tls = modes == PROTECTED;
        self.cluster.assert_running();
    }

    async fn restart(&mut self, node: usize, users: &Clients) {
        self.cluster.terminate(node).await;
        self.cluster.start_node(node);
        self.wait_until_healthy().await;
        users.wait_for_progress("with the node restarted").await;
    }

    /// Waits until `abidectl status` reports no problem at any node.
    async fn wait_until_healthy(&self) {
        for node in 0..NODES {
            until("a healthy cluster", async || self.tool(node, "status").await.code == Some(0)).await;
        }
    }

    fn ingresses(&self, scheme: &str) -> Vec<String> {
        let ingresses = (0..NODES).map(|node| self.cluster.ingress(node));
        ingresses.map(|url| url.replace("http", scheme)).collect()
    }

    /// A client that trusts an authority and sends a token.
    fn client(&self, authority: &[u8]) -> Api {
        Api::with_token(DEADLINE, authority, &self.token)
    }

    fn start_users(&self, scheme: &str) -> Clients {
        self.start_users_of(scheme, &self.certificates.authority())
    }

    fn start_users_of(&self, scheme: &str, authority: &[u8]) -> Clients {
        let client = self.client(authority);
        let load = Load::rolling(USERS_PER_INGRESS);
        Clients::start(client, self.ingresses(scheme), self.ledger.clone(), load)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_protected_cluster_serves_only_clients_with_tls_and_a_token() {
    let mut secured = Secured::start_protected().await;
    let users = secured.start_users("https");
    users.wait_for_progress("with protection").await;
    expect_protection(&secured).await;
    users.stop_and_audit().await;
    secured.cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_accept_tls_one_after_the_other_and_stop_doing_so() {
    let mut secured = Secured::start(UNPROTECTED).await;
    let users = secured.start_users("http");
    secured.change(BOTH, &users).await;
    secured.change(UNPROTECTED, &users).await;
    users.stop_and_audit().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_require_tls_and_tokens_one_after_the_other_and_stop_doing_so() {
    let mut secured = Secured::start(BOTH).await;
    let users = secured.start_users("https");
    secured.change(PROTECTED, &users).await;
    expect_protection(&secured).await;
    secured.change(BOTH, &users).await;
    users.stop_and_audit().await;
}

async fn expect_protection(secured: &Secured) {
    let url = format!("{}/restate/health", secured.cluster.ingress(0));
    let refused = secured.cluster.api().get(&url).await;
    assert_eq!(refused.status.as_u16(), 400);
    assert!(refused.text().contains("requires TLS"), "{}", refused.text());
    let client = secured.certificates.client(DEADLINE);
    let url = &secured.ingresses("https")[0];
    let refused = client.post_empty(&format!("{url}/DrillCounter/unused/get")).await;
    assert_eq!(refused.status.as_u16(), 401, "{}", refused.text());
    // Health checks and metrics need no certificate, everything else on the node port does.
    for (path, status) in [("health", 200), ("metrics", 200), ("other", 401)] {
        let url = format!("https://{}/{path}", secured.cluster.node_address(0));
        let answer = client.request(Method::GET, &url, &[], "").await;
        assert_eq!(answer.unwrap().status.as_u16(), status, "{path}");
    }
    let refused = secured.cluster.tool(0, "status").await;
    assert_eq!(refused.code, Some(1), "{}", refused.stdout);
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_and_tokens_are_renewed_while_clients_use_them() {
    let mut secured = Secured::start(BOTH).await;
    let next = secured.certificates.create_next(&secured.cluster).await;
    let old = secured.certificates.authority();
    let new = next.authority();
    let both = [old.as_slice(), &new].concat();
    let users = secured.start_users_of("https", &both);
    secured.change(PROTECTED, &users).await;
    replace_authority(&mut secured, &next).await;
    // It connects to each node again, with the new certificates only.
    secured.restart(0, &users).await;
    users.wait_for_progress("with new certificates").await;
    replace_token(&mut secured, &users, &new).await;
    users.stop_and_audit().await;
    secured.cluster.assert_running();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_of_another_authority_is_named_before_and_after_a_restart() {
    const DEFECT: &str = "node3.pem: no authority in `tls.authority-file` has signed it";
    let mut secured = Secured::start_protected().await;
    let other = secured.certificates.create_next(&secured.cluster).await;
    let files = ["node3.key", "node3.pem"].map(|file| Path::new(secured.certificates.folder()).join(file));
    let valid = files.map(|file| (fs::read(&file).unwrap(), file));
    secured.certificates.replace("node3", &other);
    // The node answers `abidectl`, so it still uses the former certificate.
    secured.status_shows(2, DEFECT).await;
    observe::logged(&secured.cluster, 2, DEFECT).await;

    secured.cluster.kill(2);
    secured.cluster.start_node(2);
    observe::logged(&secured.cluster, 2, "the certificate is invalid").await;
    let page = secured.status_shows(0, "invalid peer certificate").await;
    assert!(!page.contains("remove"), "{page}");

    for (content, file) in valid {
        fs::write(file, content).unwrap();
    }
    secured.status_shows(2, "is healthy").await;
    secured.cluster.assert_running();
}

/// Replaces the authority step by step, as `docs/operate/security.md` describes it.
async fn replace_authority(secured: &mut Secured, next: &Certificates) {
    let former = &secured.certificates;
    let old = former.authority();
    let new = next.authority();
    let both = [old.as_slice(), &new].concat();
    // Nodes trust both authorities before the first certificate of the new one is in use.
    let authority = |certificates: &Certificates| Path::new(certificates.folder()).join("ca.pem");
    fs::write(authority(former), &both).unwrap();
    fs::write(authority(next), &both).unwrap();
    for node in 0..NODES {
        let status = ["--certificates", next.folder(), "status"];
        until("trust in the new authority", async || secured.cluster.tool(node, &status).await.code == Some(0)).await;
    }
    for node in 0..NODES {
        former.replace(secured.cluster.name(node), next);
    }
    for url in secured.ingresses("https") {
        let client = Api::with_authority(DEADLINE, &new);
        let health = format!("{url}/restate/health");
        until("a new certificate", async || client.request(Method::GET, &health, &[], "").await.is_ok()).await;
    }
    fs::write(authority(former), &new).unwrap();
    secured.certificates = next.clone();
}

/// Replaces the token of the clients, and revokes the former one.
async fn replace_token(secured: &mut Secured, users: &Clients, authority: &[u8]) {
    let revoked = secured.client(authority);
    secured.token = secured.create_token("renewed").await;
    // Requests with the former token end before it is revoked.
    users.use_client(secured.client(authority)).await;
    users.wait_for_progress("with a new token").await;
    let revoke = ["access", "token", "revoke", "users"];
    secured.certificates.operate(&secured.cluster, &revoke).await;
    for url in secured.ingresses("https") {
        let url = format!("{url}/DrillCounter/unused/get");
        until("the end of the former token", async || revoked.post_empty(&url).await.status.as_u16() == 401).await;
    }
    users.wait_for_progress("with the former token revoked").await;
}
