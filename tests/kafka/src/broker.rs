//! A single Kafka broker in KRaft mode. Start at [`Broker::start`].

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use abide_test_cluster::observe::{self, until};
use abide_test_cluster::{Process, free_port};
use rdkafka::ClientConfig;
use rdkafka::TopicPartitionList;
use rdkafka::admin::{AdminClient, AdminOptions, NewPartitions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::topic_partition_list::Offset;
use tempfile::TempDir;

/// Any id works, because each broker has its own folder.
const CLUSTER_ID: &str = "4L6g3nShT-eMCtK--X86sw";
/// How long a broker may take to start. Generous, because tests share few cores.
const STARTED_WITHIN: Duration = Duration::from_secs(180);

/// The user of the secure listener.
pub const USER: &str = "alice";
/// The password of [`USER`].
pub const PASSWORD: &str = "a secret of alice";

/// A broker. Dropping it kills it and removes its data.
pub struct Broker {
    port: u16,
    secure_port: u16,
    mutual_port: u16,
    certificate: String,
    process: Option<Process>,
    folder: TempDir,
}

impl Broker {
    /// Starts a broker and waits until it responds.
    pub async fn start() -> Broker {
        let folder = folder();
        let port = free_port();
        let secure_port = free_port();
        let mutual_port = free_port();
        let controller = free_port();
        let certified = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
        let certificate = certified.cert.pem();
        let keys = certified.signing_key.serialize_pem() + &certificate;
        fs::write(folder.path().join("keys.pem"), keys).unwrap();
        fs::write(folder.path().join("clients.pem"), &certificate).unwrap();
        let data = folder.path().join("data");
        let config = format!(
            "process.roles=broker,controller\n\
             node.id=1\n\
             controller.quorum.voters=1@127.0.0.1:{controller}\n\
             listeners=PLAINTEXT://127.0.0.1:{port},SECURE://127.0.0.1:{secure_port},MUTUAL://127.0.0.1:{mutual_port},CONTROLLER://127.0.0.1:{controller}\n\
             advertised.listeners=PLAINTEXT://127.0.0.1:{port},SECURE://127.0.0.1:{secure_port},MUTUAL://127.0.0.1:{mutual_port}\n\
             controller.listener.names=CONTROLLER\n\
             listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SECURE:SASL_SSL,MUTUAL:SSL\n\
             listener.name.mutual.ssl.client.auth=required\n\
             listener.name.mutual.ssl.truststore.type=PEM\n\
             listener.name.mutual.ssl.truststore.location=clients.pem\n\
             sasl.enabled.mechanisms=SCRAM-SHA-512,OAUTHBEARER\n\
             listener.name.secure.oauthbearer.sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub=\"broker\";\n\
             listener.name.secure.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;\n\
             ssl.keystore.type=PEM\n\
             ssl.keystore.location=keys.pem\n\
             log.dirs={data}\n\
             offsets.topic.replication.factor=1\n\
             offsets.topic.num.partitions=2\n\
             transaction.state.log.replication.factor=1\n\
             transaction.state.log.num.partitions=1\n\
             transaction.state.log.min.isr=1\n\
             group.initial.rebalance.delay.ms=0\n\
             group.consumer.min.session.timeout.ms=6000\n\
             group.consumer.session.timeout.ms=6000\n\
             group.consumer.min.heartbeat.interval.ms=1000\n\
             group.consumer.heartbeat.interval.ms=1000\n\
             auto.create.topics.enable=false\n",
            data = data.display(),
        );
        fs::write(folder.path().join("server.properties"), config).unwrap();
        let formatted = java(folder.path(), "kafka.tools.StorageTool")
            .args(["format", "-t", CLUSTER_ID, "-c", "server.properties"])
            .arg("--add-scram")
            .arg(format!("SCRAM-SHA-512=[name={USER},password={PASSWORD}]"))
            .output()
            .expect("run java");
        assert!(
            formatted.status.success(),
            "cannot format the broker's folder:\n{}",
            String::from_utf8_lossy(&formatted.stderr)
        );
        let mut broker = Broker { port, secure_port, mutual_port, certificate, process: None, folder };
        broker.restart();
        broker.wait_until_ready().await;
        broker
    }

    /// `host:port`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// `host:port` of the listener with TLS and SCRAM-SHA-512, for [`USER`] and [`PASSWORD`].
    pub fn secure_address(&self) -> String {
        format!("127.0.0.1:{}", self.secure_port)
    }

    /// The certificate of that listener in PEM.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// `host:port` of the listener that requires a certificate of its clients.
    pub fn mutual_address(&self) -> String {
        format!("127.0.0.1:{}", self.mutual_port)
    }

    /// Restarts the broker, so that this listener accepts only the client with this certificate.
    pub async fn trust_only(&mut self, certificate: &str) {
        fs::write(self.folder.path().join("clients.pem"), certificate).unwrap();
        self.kill();
        self.restart();
        self.wait_until_ready().await;
    }

    /// Restarts the broker at another port, which becomes its [`Self::address`].
    pub async fn move_away(&mut self) {
        self.kill();
        let file = self.folder.path().join("server.properties");
        let former = self.address();
        self.port = free_port();
        fs::write(&file, fs::read_to_string(&file).unwrap().replace(&former, &self.address())).unwrap();
        self.restart();
        self.wait_until_ready().await;
    }

    /// A consumer of another program.
    pub fn consumer(&self, group: &str) -> BaseConsumer {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", self.address()).set("group.id", group).set("enable.auto.commit", "false");
        config.set_log_level(rdkafka::config::RDKafkaLogLevel::Emerg);
        config.create().unwrap()
    }

    /// The offset that a group has committed for the first partition of a topic.
    pub fn committed(&self, group: &str, topic: &str) -> Option<i64> {
        let mut list = TopicPartitionList::new();
        list.add_partition(topic, 0);
        let answer = self.consumer(group).committed_offsets(list, Duration::from_secs(30)).ok()?;
        answer.find_partition(topic, 0)?.offset().to_raw().filter(|offset| *offset >= 0)
    }

    /// Sets that offset, as `kafka-consumer-groups --reset-offsets` does.
    pub async fn reset_group(&self, group: &str, topic: &str, offset: i64) {
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(topic, 0, Offset::Offset(offset)).unwrap();
        until("the group is reset", async || self.consumer(group).commit(&list, CommitMode::Sync).is_ok()).await;
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Restarts the broker on its existing data. Does not wait until it responds.
    pub fn restart(&mut self) {
        let folder = self.folder.path();
        let mut command = java(folder, "kafka.Kafka");
        command.arg("server.properties");
        let process = Process::start("the broker", &mut command, &folder.join("broker.log"));
        self.process = Some(process.expect("run java"));
    }

    /// Waits until the broker responds.
    pub async fn wait_until_ready(&mut self) {
        observe::within(STARTED_WITHIN, "the broker responds", async || {
            let process = self.process.as_mut().expect("the broker was started");
            assert!(process.is_running(), "the broker exited");
            let found = self.admin().inner().fetch_metadata(None, Duration::from_secs(2));
            found.map(drop).map_err(|error| error.to_string())
        })
        .await;
    }

    /// Creates a topic.
    pub async fn create_topic(&self, name: &str, partitions: i32) {
        let topic = NewTopic::new(name, partitions, TopicReplication::Fixed(1));
        let created = self.admin().create_topics([&topic], &AdminOptions::new()).await;
        for result in created.unwrap() {
            result.unwrap_or_else(|(topic, error)| panic!("{topic}: {error}"));
        }
    }

    /// Deletes a group with its offsets, as Kafka does when the group has had no members for a week.
    pub async fn delete_group(&self, group: &str) {
        self.wait_until_group_is_empty(group).await;
        for result in self.admin().delete_groups(&[group], &AdminOptions::new()).await.unwrap() {
            result.unwrap_or_else(|(group, error)| panic!("{group}: {error}"));
        }
    }

    /// Deletes a topic, and creates an empty one with the same name.
    pub async fn recreate_topic(&self, name: &str, partitions: i32) {
        let admin = self.admin();
        let options = AdminOptions::new();
        for result in admin.delete_topics(&[name], &options).await.unwrap() {
            result.unwrap_or_else(|(topic, error)| panic!("{topic}: {error}"));
        }
        self.create_topic(name, partitions).await;
    }

    /// Raises the number of partitions of a topic.
    pub async fn add_partitions(&self, topic: &str, total: usize) {
        let partitions = NewPartitions::new(topic, total);
        let created = self.admin().create_partitions([&partitions], &AdminOptions::new()).await;
        for result in created.unwrap() {
            result.unwrap_or_else(|(topic, error)| panic!("{topic}: {error}"));
        }
    }

    /// The properties of a Kafka cluster with this broker.
    pub fn properties(&self) -> serde_json::Value {
        serde_json::json!({ "bootstrap.servers": self.address(), "group.protocol": crate::protocol::group_protocol() })
    }

    /// Waits until all members have left a consumer group.
    pub async fn wait_until_group_is_empty(&self, group: &str) {
        // The client can describe only classic groups. With both protocols, only an empty one takes a stranger's commit.
        let topic = format!("probe-{group}");
        self.create_topic(&topic, 1).await;
        self.reset_group(group, &topic, 0).await;
    }

    /// The file with the first records of a partition.
    pub fn segment(&self, topic: &str, partition: i32) -> PathBuf {
        let name = format!("data/{topic}-{partition}/{:020}.log", 0);
        self.folder.path().join(name)
    }

    /// Deletes the records of a partition before `offset`.
    pub async fn delete_records(&self, topic: &str, partition: i32, offset: i64) {
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(topic, partition, Offset::Offset(offset)).unwrap();
        let deleted = self.admin().delete_records(&list, &AdminOptions::new()).await;
        deleted.unwrap();
    }

    fn admin(&self) -> AdminClient<DefaultClientContext> {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", self.address());
        config.set_log_level(rdkafka::config::RDKafkaLogLevel::Emerg);
        config.create().unwrap()
    }
}

/// A folder in memory if possible, because the broker syncs every write. `kill -9` loses no data there.
fn folder() -> TempDir {
    let in_memory = tempfile::tempdir_in("/dev/shm");
    in_memory.or_else(|_| tempfile::tempdir()).unwrap()
}

/// A command that runs one of Kafka's programs. The options reduce the start time and the memory.
fn java(folder: &Path, program: &str) -> Command {
    let mut command = Command::new("java");
    command
        .args([
            "-Xms64m",
            "-Xmx256m",
            "-XX:TieredStopAtLevel=1",
            "-XX:+UseSerialGC",
            "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
        ])
        .arg("-cp")
        .arg(jars().join("*"))
        .arg(program)
        .current_dir(folder);
    command
}

/// The folder with Kafka: `ABIDE_TEST_KAFKA`, or where `scripts/bootstrap` installs it.
fn jars() -> PathBuf {
    let jars = match env::var_os("ABIDE_TEST_KAFKA") {
        Some(folder) => PathBuf::from(folder),
        None => PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../.bootstrap/kafka"),
    };
    assert!(
        jars.is_dir(),
        "{} is missing; run `scripts/bootstrap --tests` first, \
         or skip these tests with `cargo test --workspace --exclude abide-test-kafka`",
        jars.display()
    );
    jars
}
