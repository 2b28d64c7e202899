//! Pods remove only nodes that have left their own StatefulSet. A script stands in for the API server.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use abide_test_cluster::observe::{self, eventually, require};
use abide_test_cluster::{Certificates, Cluster, Options, Process, free_ports, node};
use serde_json::json;

/// Gives the process a service account in a private mount. Takes the namespace, the authority and the command.
const POD: &str = r#"account=/var/run/secrets/kubernetes.io/serviceaccount
mount -n -t tmpfs tmpfs /var/run && mkdir -p $account && echo "$0" >$account/namespace && echo test >$account/token &&
cp "$1" $account/ca.crt && shift && exec env "$@""#;

struct Kubernetes {
    api_server: Process,
    folder: PathBuf,
    port: u16,
}

impl Kubernetes {
    async fn start(cluster: &Cluster) -> Self {
        let folder = PathBuf::from(Certificates::create(cluster).await.folder());
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("services/typescript/api-server.js");
        let mut command = Command::new(node());
        let port = free_ports(1);
        command.arg(script).arg(&folder).args([cluster.name(0), &port.to_string()]);
        let api_server = Process::start("the API server", &mut command, &folder.join("log")).unwrap();
        Self { api_server, folder, port }
    }

    fn scale(&self, namespace: &str, start: u32, replicas: u32) {
        let spec = json!({"replicas": replicas, "ordinals": {"start": start}});
        fs::write(self.folder.join(format!("{namespace}.json")), spec.to_string()).unwrap();
    }

    fn start_pod(&self, cluster: &mut Cluster, node: usize, namespace: &str) {
        let authority = self.folder.join("ca.pem").display().to_string();
        let port = format!("KUBERNETES_SERVICE_PORT={}", self.port);
        let shell = ["unshare", "--mount", "sh", "-c", POD, namespace, &authority];
        let variables = ["KUBERNETES_SERVICE_HOST=127.0.0.1", &port, "ABIDE_KUBERNETES__STATEFUL_SET=abide"];
        cluster.set_wrapper(node, &[&shell[..], &variables[..]].concat());
        cluster.rename(node, &format!("abide-{}", node + 1));
        cluster.start_node(node);
    }

    /// Kills a pod, and checks that its node remains while the others read their set several times.
    async fn crash(&self, cluster: &mut Cluster, node: usize) {
        kill(cluster, node).await;
        let requests = || self.api_server.output().lines().count();
        let before = requests();
        eventually("the set is read", async || {
            assert_eq!(members(cluster).await, cluster.len());
            require(before + 3 <= requests(), requests())
        })
        .await;
    }
}

/// Kills a pod after all have recorded their set.
async fn kill(cluster: &mut Cluster, node: usize) {
    eventually("the sets are recorded", async || {
        let pods = cluster.tool(0, "metadata get pods").await.stdout;
        require(pods.matches("statefulsets/abide").count() == cluster.len(), pods)
    })
    .await;
    cluster.kill(node);
}

async fn members(cluster: &Cluster) -> usize {
    cluster.operator("nodes list").await.len()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_pod_that_has_left_its_own_set_is_removed() {
    let options = Options::default().with_partitions(1);
    let mut cluster = Cluster::prepare(4, options);
    let kubernetes = Kubernetes::start(&cluster).await;
    kubernetes.scale("shop", 1, 3);
    kubernetes.scale("other", 3, 2);
    kubernetes.start_pod(&mut cluster, 3, "other");
    (0..3).for_each(|node| kubernetes.start_pod(&mut cluster, node, "shop"));
    observe::healthy(&cluster).await;
    kubernetes.crash(&mut cluster, 2).await;

    // Without the volume, only a pod of the same set can take the name.
    cluster.wipe(2);
    kubernetes.start_pod(&mut cluster, 2, "other");
    observe::exit(&mut cluster, 2).await;
    assert!(cluster.output(2).contains("the name 'abide-3' belongs to"));
    cluster.kill(2);
    kubernetes.start_pod(&mut cluster, 2, "shop");
    observe::healthy(&cluster).await;

    kubernetes.crash(&mut cluster, 3).await;
    cluster.start_node(3);
    observe::healthy(&cluster).await;
    kubernetes.scale("shop", 1, 2);
    kill(&mut cluster, 2).await;
    observe::rows(&cluster, "nodes list", |rows| rows.len() == 3).await;
}
