//! One run of hostile traffic. Start at [`Trial::start`].

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::attacker::Attacker;
use super::attacks::Attack;
use super::targets::{Node, Targets, Tokens};
use crate::api::{Api, success};
use crate::certificates::Certificates;
use crate::clients::{Clients, Load};
use crate::cluster::{Cluster, Options};
use crate::drill::{self, lock, wait_until_known};
use crate::observe::eventually;
use crate::usage::{cpu_seconds, memory_mib};

const NODES: usize = 3;
/// This node requires TLS and tokens. The others also accept clients without them, so that attacks reach more code.
const PROTECTED: usize = 2;
/// The addresses from which attacks come. The nodes trust them, or they would refuse many attacks without decoding them.
const ATTACKERS: &str = r#"["127.0.0.0/24"]"#;
/// Attacks that are in progress at most. Slow ones last for [`Settings::patience`].
const IN_PROGRESS_MAX: usize = 64;
/// Pause of an ordinary client between two calls.
const PAUSE: Duration = Duration::from_millis(500);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Attacks that are shown after a failure.
const RECENT: usize = 80;
/// CPU time that attacks may use at once, in addition to the rate of [`Settings::cores`].
const BURST_SECONDS: f64 = 3.0;
const DEADLINE: Duration = Duration::from_secs(60);

/// Parameters of a run.
#[derive(Debug, Clone)]
pub struct Settings {
    /// How long the attacks last.
    pub length: Duration,
    /// The seed of the first attack. The next one has the next number.
    pub seed: u64,
    /// The number of CPU cores that all processes together use on average. Attacks wait if it is more.
    pub cores: f64,
    /// The memory that a node may use.
    pub memory_mib: u64,
    /// How long slow clients keep their connections.
    pub patience: Duration,
    /// The attacks to choose from.
    pub attacks: Vec<Attack>,
}

/// A cluster with ordinary clients.
pub struct Trial {
    cluster: Cluster,
    clients: Clients,
    /// Sees the metrics of all nodes.
    observer: Api,
    targets: Arc<Targets>,
    seen: Arc<Seen>,
}

/// What the attacks did.
#[derive(Default)]
struct Seen {
    outcomes: Mutex<BTreeMap<Attack, BTreeMap<String, u64>>>,
    recent: Mutex<VecDeque<String>>,
}

impl Trial {
    /// Starts the nodes and the ordinary clients.
    pub async fn start() -> Trial {
        let config = "rocksdb-total-memory-size = \"128 MiB\"\ndefault-num-partitions = 6".to_owned();
        let mut cluster = Cluster::prepare(
            NODES,
            Options { config, ingress: "memory-limit = \"32 MiB\"".to_owned(), ..Options::default() },
        );
        let certificates = Certificates::create(&cluster).await;
        for node in 0..NODES {
            let (tls, access) = if node == PROTECTED { ("required", "required") } else { ("accept", "watch") };
            let mut variables = certificates.variables(cluster.name(node), tls);
            let own = [
                ("ABIDE_ACCESS__MODE", access),
                ("ABIDE_TRUSTED_NETWORKS", ATTACKERS),
                ("ABIDE_ADMIN__QUERY_ENGINE__MEMORY_SIZE", "64 MiB"),
                ("ABIDE_ADMIN__QUERY_ENGINE__QUERY_PARALLELISM", "1"),
                ("ABIDE_ADMIN__QUERY_ENGINE__TIMEOUT", "5s"),
            ];
            variables.extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
            cluster.set_environment(node, variables);
            cluster.start_node(node);
        }
        for node in 0..NODES {
            let url = format!("{}/restate/health", secure(&cluster.ingress(node)));
            let api = certificates.client(DEADLINE);
            eventually(&url, async || success(api.request(http::Method::GET, &url, &[], "").await)).await;
        }
        let admin = create_token(&cluster, &certificates, "admin", "admin").await;
        let api = Api::with_token(DEADLINE, &certificates.authority(), &admin);
        cluster.set_api(api.clone());
        let ledger = drill::register(&cluster).await;
        let mut ingresses = Vec::new();
        for node in 0..NODES {
            ingresses.push(secure(&cluster.ingress(node)));
            if node != PROTECTED {
                wait_until_known(&cluster, node).await;
                ingresses.push(cluster.ingress(node));
            }
        }
        let targets = targets(&cluster, &certificates).await;
        let load = Load { clients: 1, pause: PAUSE, ..Load::default() };
        Trial {
            clients: Clients::start(api.clone(), ingresses, ledger, load),
            cluster,
            observer: api,
            targets: Arc::new(targets),
            seen: Arc::default(),
        }
    }

    /// Attacks the cluster and checks it meanwhile.
    ///
    /// # Errors
    /// The description of the first failure, and the last attacks before it.
    pub async fn attack(mut self, settings: &Settings) -> Result<(), String> {
        let attacking = tokio::spawn(attack(
            Arc::clone(&self.targets),
            Arc::clone(&self.seen),
            settings.clone(),
            (0..NODES).filter_map(|node| self.cluster.id(node)).collect(),
        ));
        let start = Instant::now();
        let mut checked = Ok(());
        let mut memory_max = 0;
        let mut reported = start;
        while checked.is_ok() && start.elapsed() < settings.length {
            sleep(CHECK_INTERVAL).await;
            let memory = self.memory();
            memory_max = memory_max.max(memory);
            checked = self.check(settings.memory_mib).await;
            if reported.elapsed() >= Duration::from_secs(60) {
                reported = Instant::now();
                let calls = self.clients.acknowledged();
                println!("{:?}: {calls} calls, {memory} MiB per node", start.elapsed());
            }
        }
        attacking.abort();
        // Its end is what the abort causes.
        let _ = attacking.await;
        self.print_summary(memory_max);
        if let Err(problem) = checked {
            let recent: Vec<_> = lock(&self.seen.recent).drain(..).collect();
            return Err(format!("{problem}\nthe last attacks:\n{}", recent.join("\n")));
        }
        self.clients.stop_and_audit().await;
        self.cluster.assert_running();
        Ok(())
    }

    fn memory(&self) -> u64 {
        let processes = (0..NODES).filter_map(|node| self.cluster.id(node));
        let memory = processes.map(|process| memory_mib(process, "VmRSS"));
        memory.max().unwrap_or(0)
    }

    async fn check(&mut self, memory_max: u64) -> Result<(), String> {
        for node in 0..NODES {
            if !self.cluster.is_running(node) {
                return Err(format!("node {node} exited:\n{}", end_of(&self.cluster.output(node))));
            }
            let url = format!("https://{}/metrics", self.cluster.node_address(node));
            let metrics = self.observer.request(http::Method::GET, &url, &[], "").await;
            let metrics = metrics.map_err(|error| format!("{url}: {error:?}"))?.text();
            let panics = metrics.lines().find(|line| line.starts_with("abide_panics_total"));
            if !panics.is_some_and(|line| line.ends_with(" 0")) {
                let output = self.cluster.output(node);
                return Err(format!("node {node}: {panics:?}\n{}", panics_in(&output)));
            }
        }
        if memory_max < self.memory() {
            return Err(format!("a node uses {} MiB of memory", self.memory()));
        }
        let breaches = lock(&self.targets.breaches).join("\n");
        let violations = self.clients.violations().join("\n");
        if breaches.is_empty() && violations.is_empty() {
            Ok(())
        } else {
            Err(format!("{breaches}\nordinary clients saw errors:\n{violations}"))
        }
    }

    fn print_summary(&self, memory_max: u64) {
        for (attack, outcomes) in lock(&self.seen.outcomes).iter() {
            let outcomes = outcomes.iter().map(|(outcome, count)| format!("{count} {outcome}"));
            println!("{}: {}", attack.name(), outcomes.collect::<Vec<_>>().join(", "));
        }
        let (slowest, operation) = self.clients.take_longest_wait();
        let calls = self.clients.acknowledged();
        println!("{calls} ordinary calls, the slowest took {slowest:?} ({operation})");
        println!("at most {memory_max} MiB of memory per node");
    }
}

/// Starts one attack after the other, as fast as the limit of CPU time allows.
async fn attack(targets: Arc<Targets>, seen: Arc<Seen>, settings: Settings, mut processes: Vec<u32>) {
    processes.push(std::process::id());
    let used = || processes.iter().copied().map(cpu_seconds).sum::<f64>();
    let start = Instant::now();
    let used_before = used();
    let mut attacks = JoinSet::new();
    for seed in settings.seed..u64::MAX {
        let allowed = || BURST_SECONDS + start.elapsed().as_secs_f64() * settings.cores;
        while attacks.len() >= IN_PROGRESS_MAX || allowed() < used() - used_before {
            while attacks.try_join_next().is_some() {}
            sleep(Duration::from_millis(50)).await;
        }
        let mut attacker = Attacker::new(Arc::clone(&targets), seed, settings.patience);
        let attack = Attack::choose(&mut attacker, &settings.attacks);
        seen.note(format!("{:?} --seed {seed}: {}", start.elapsed(), attack.name()));
        let seen = Arc::clone(&seen);
        attacks.spawn(async move {
            let outcome = match attack.run(&mut attacker).await {
                Ok(outcome) => outcome,
                Err(error) => format!("{:?}", error.kind()),
            };
            *lock(&seen.outcomes).entry(attack).or_default().entry(outcome).or_default() += 1;
        });
    }
}

impl Seen {
    fn note(&self, attack: String) {
        let mut recent = lock(&self.recent);
        if recent.len() == RECENT {
            recent.pop_front();
        }
        recent.push_back(attack);
    }
}

async fn targets(cluster: &Cluster, certificates: &Certificates) -> Targets {
    let address = |url: String| -> SocketAddr {
        let address = url.trim_start_matches("http://");
        address.parse().expect("nodes have addresses")
    };
    let viewer = create_token(cluster, certificates, "viewer", "viewer").await;
    let grant = "caller on DrillOrders";
    let caller = create_token(cluster, certificates, "caller", grant).await;
    let revoked = create_token(cluster, certificates, "revoked", "admin").await;
    let revoke = ["access", "token", "revoke", "revoked"];
    certificates.operate(cluster, &revoke).await;
    let marker = fs::read(cluster.data(0).join("node.json")).expect("a node has a marker");
    let marker: Value = serde_json::from_slice(&marker).expect("the marker is JSON");
    let fingerprint = marker["fingerprint"].as_str().unwrap_or_default();
    Targets {
        nodes: (0..NODES)
            .map(|node| Node {
                ingress: address(cluster.ingress(node)),
                admin: address(cluster.admin(node)),
                node: address(cluster.node_address(node)),
                is_protected: node == PROTECTED,
            })
            .collect(),
        connector: certificates.connector(),
        tokens: Tokens { viewer, caller, revoked },
        fingerprint: u64::from_str_radix(fingerprint, 16).expect("the node has joined"),
        breaches: Mutex::default(),
    }
}

async fn create_token(cluster: &Cluster, certificates: &Certificates, name: &str, grant: &str) -> String {
    let create = ["access", "token", "create", name, "--grant", grant];
    certificates.operate(cluster, &create).await
}

fn secure(url: &str) -> String {
    url.replace("http://", "https://")
}

fn end_of(output: &str) -> String {
    let lines: Vec<&str> = output.lines().collect();
    lines[lines.len().saturating_sub(30)..].join("\n")
}

/// The lines after each panic.
fn panics_in(output: &str) -> String {
    let mut lines = output.lines();
    let mut found = Vec::new();
    while let Some(line) = lines.next() {
        if line.contains("panicked") {
            found.push(line);
            found.extend(lines.by_ref().take(3));
        }
    }
    found.join("\n")
}
