//! Sources of the configuration, and error messages for invalid values.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use abide_config::{
    ByteCount, Config, ConfigError, KafkaClusterConfig, LogFormat, OnMaxAttempts, Warning, adopt_restate_variables,
};
use abide_types::Role;

fn load(file: &str, environment: &[(&str, &str)]) -> Result<Config, ConfigError> {
    load_with_warnings(file, environment).map(|(config, _)| config)
}

/// The configuration, and the warnings without the name of the temporary file.
fn load_with_warnings(file: &str, environment: &[(&str, &str)]) -> Result<(Config, Vec<String>), ConfigError> {
    let mut path = tempfile::NamedTempFile::new().unwrap();
    path.write_all(file.as_bytes()).unwrap();
    let (config, warnings) = Config::load(Some(path.path()), owned(environment))?;
    let name = path.path().display().to_string();
    let warnings = warnings.iter().map(|warning| warning.to_string().replace(&name, "FILE"));
    Ok((config, warnings.collect()))
}

fn owned(environment: &[(&str, &str)]) -> Vec<(String, String)> {
    environment.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// The error message without the name of the temporary file.
fn error_message(file: &str, environment: &[(&str, &str)]) -> String {
    let text = load(file, environment).unwrap_err().to_string();
    match text.split_once("/") {
        Some((before @ ("" | "cannot parse "), rest)) => match rest.find([':', ' ']) {
            Some(end) => format!("{before}FILE{}", &rest[end..]),
            None => text,
        },
        _ => text,
    }
}

#[test]
fn without_sources_all_options_have_their_defaults() {
    let (config, _) = Config::load(None, []).unwrap();
    assert!(!config.node_name.is_empty());
    let defaults = Config { node_name: config.node_name.clone(), ..Config::default() };
    assert_eq!(config, defaults);
    assert_eq!(config.default_num_partitions, 24);
    assert_eq!(config.node_bind().port(), 5122);
    assert_eq!(config.ingress_bind().port(), 8080);
    assert_eq!(config.admin_bind().port(), 9070);
    assert_eq!(config.ingress_request_bytes_max(), ByteCount::mib(32));
}

#[test]
fn a_formatted_configuration_contains_no_secrets() {
    let (mut config, _) = Config::load(None, []).unwrap();
    let secret = || "hunter2".to_owned();
    config.worker.snapshots.aws_secret_access_key = Some(secret());
    config.worker.snapshots.aws_session_token = Some(secret());
    config.tracing_headers.insert("x-team".to_owned(), secret());
    let properties = ["sasl.password", "ssl.key.pem", "sasl.jaas.config"];
    config.ingress.kafka_clusters.push(KafkaClusterConfig {
        name: "orders".to_owned(),
        brokers: vec!["broker-1:9092".to_owned()],
        properties: properties.map(|name| (name.to_owned(), secret())).into(),
    });
    let headers = &mut config.worker.invoker.additional_request_headers;
    headers.insert("Authorization".to_owned(), secret());
    let formatted = config.to_toml();
    assert!(!formatted.contains("hunter2"), "{formatted}");
    assert!(formatted.contains("broker-1:9092"), "{formatted}");
}

#[test]
fn the_ports_are_on_loopback_unless_an_address_names_another_host() {
    for (file, ip) in [
        ("", "127.0.0.1"),
        ("advertised-address = 'localhost:5122'", "127.0.0.1"),
        ("advertised-address = '[::1]:5122'", "::1"),
        ("metadata-client.addresses = ['http://127.0.0.1:5123', 'LOCALHOST:5124']", "127.0.0.1"),
        ("advertised-address = 'node1:5122'", "::"),
        ("metadata-client.addresses = ['localhost:5122', '10.0.0.2:5122']", "::"),
        ("bind-ip = '10.0.0.1'", "10.0.0.1"),
        ("bind-ip = '127.0.0.1'\nadvertised-address = 'node1:5122'", "127.0.0.1"),
    ] {
        let config = load(file, &[]).unwrap();
        for bound in [config.node_bind(), config.ingress_bind(), config.admin_bind()] {
            assert_eq!(bound.ip().to_string(), ip, "{file}");
        }
    }
}

#[test]
fn a_port_that_advertises_another_host_listens_for_other_machines() {
    let file =
        "ingress.advertised-address = 'https://calls.example.com'\nadmin.advertised-address = 'http://[::1]:9070'";
    let config = load(file, &[]).unwrap();
    let bound = [config.ingress_bind(), config.admin_bind(), config.node_bind()];
    assert_eq!(bound.map(|address| address.ip().to_string()), ["::", "127.0.0.1", "127.0.0.1"]);
    let config = load(&format!("bind-ip = '127.0.0.1'\n{file}"), &[]).unwrap();
    assert!(config.ingress_bind().ip().is_loopback());
}

#[test]
fn trusted_networks_are_a_list_of_networks() {
    for value in ["10.0.0.7, 10.1.0.0/16", r#"["10.0.0.7", "10.1.0.0/16"]"#] {
        let config = load("", &[("ABIDE_TRUSTED_NETWORKS", value)]).unwrap();
        assert_eq!(config.trusted(), ["10.0.0.7".parse().unwrap(), "10.1.0.0/16".parse().unwrap()]);
    }
    assert_eq!(load("trusted-networks = '10.0.0.7'", &[]).unwrap().trusted().len(), 1);
    assert_eq!(load("", &[("ABIDE_TRUSTED_NETWORKS", "[]")]).unwrap().trusted_networks, Some(Vec::new()));
    let error = load("trusted-networks = ['ci.example.com']", &[]).unwrap_err().to_string();
    assert!(error.contains("`trusted-networks`: use an IP address"), "{error}");
}

#[test]
fn a_formatted_configuration_is_accepted() {
    let (mut config, _) = Config::load(None, []).unwrap();
    config.max_journal_retention = Some(Duration::from_secs(7));
    config.ingress.bind_ip = Some([127, 0, 0, 1].into());
    config.advertised_address = Some("http://here:5122/".to_owned());
    config.default_retry_policy.max_attempts = None;
    config.ingress.kafka_clusters.push(KafkaClusterConfig {
        name: "orders".to_owned(),
        brokers: vec!["broker-1:9092".to_owned(), "broker-2:9092".to_owned()],
        properties: [("client.id".to_owned(), "x".to_owned())].into(),
    });
    let headers = &mut config.worker.invoker.additional_request_headers;
    headers.insert("x-cluster".to_owned(), "mine".to_owned());
    assert_eq!(load(&config.to_toml(), &[]).unwrap(), config);
    assert_eq!(config.advertised_host_port().unwrap(), "here:5122");
}

#[test]
fn the_environment_overrides_the_file() {
    let file = r#"
        cluster-name = "from-file"
        bind-port = 1
        roles = ["worker"]
        log-format = "json"
        rocksdb-total-memory-size = "512MB"
        [worker.invoker]
        inactivity-timeout = "2m"
        abort-timeout = "PT1M"
        [default-retry-policy]
        on-max-attempts = "kill"
        max-attempts = "unlimited"
    "#;
    let config = load(
        file,
        &[
            ("ABIDE_BIND_PORT", "2"),
            ("ABIDE_WORKER__INVOKER__INACTIVITY_TIMEOUT", "1s 500ms"),
            ("ABIDE_METADATA_CLIENT__ADDRESSES", r#"["http://n1:5122", "n2:5122"]"#),
            ("ABIDE_AUTO_PROVISION", "false"),
            ("ABIDE_WORKER__INVOKER__ADDITIONAL_REQUEST_HEADERS", r#"{ x-one = "1" }"#),
            ("ABIDE_SERVICE_HOST", "10.0.0.1"),
            ("HOME", "/root"),
        ],
    )
    .unwrap();
    assert_eq!(config.cluster_name, "from-file");
    assert_eq!(config.bind_port, 2);
    assert_eq!(config.roles, [Role::Worker]);
    assert_eq!(config.log_format, LogFormat::Json);
    assert_eq!(config.rocksdb_total_memory_size, ByteCount(512_000_000));
    assert_eq!(config.default_retry_policy.on_max_attempts, OnMaxAttempts::Kill);
    assert_eq!(config.default_retry_policy.max_attempts, None);
    let invoker = &config.worker.invoker;
    assert_eq!(invoker.inactivity_timeout, Duration::from_millis(1_500));
    assert_eq!(invoker.abort_timeout, Duration::from_secs(60));
    assert_eq!(invoker.additional_request_headers["x-one"], "1");
    assert_eq!(config.metadata_client.addresses, ["http://n1:5122", "n2:5122"]);
    assert!(!config.auto_provision);
}

#[test]
fn variables_take_addresses_of_ipv6() {
    let environment = [
        ("ABIDE_BIND_ADDRESS", "[::]:5123"),
        ("ABIDE_INGRESS__BIND_ADDRESS", "[fe80::1%2]:8081"),
        ("ABIDE_ADVERTISED_ADDRESS", "[fd00::1]:5123"),
        ("ABIDE_DIAL_IN__BIND_IP", "::1"),
        ("ABIDE_DIAL_IN__BIND_PORT", "9060"),
        ("ABIDE_DIAL_IN__ADVERTISED_ADDRESS", "[fd00::1]:9060"),
        ("ABIDE_METADATA_CLIENT__ADDRESSES", r#"["[fd00::1]:5123", "[fd00::2]:5123"]"#),
    ];
    let config = load("", &environment).unwrap();
    assert_eq!(config.node_bind().to_string(), "[::]:5123");
    assert_eq!(config.ingress_bind().to_string(), "[fe80::1%2]:8081");
    assert_eq!(config.advertised_host_port().unwrap(), "[fd00::1]:5123");
    assert_eq!(config.dial_in.advertised_address.unwrap(), "[fd00::1]:9060");
    assert_eq!(config.metadata_client.addresses, ["[fd00::1]:5123", "[fd00::2]:5123"]);
}

#[test]
fn unknown_variables_cause_a_warning() {
    let environment = owned(&[
        ("ABIDE_PORT", "tcp://10.0.0.1:80"),
        ("ABIDE_NODE_NAEM", "n1"),
        ("ABIDE_NODE_NAME", "n1"),
        ("ABIDE_WORKER__CLEANUP_INTERVAL", "1h"),
        ("PATH", "/bin"),
    ]);
    let (_, warnings) = Config::load(None, environment).unwrap();
    assert_eq!(warnings, ["ABIDE_PORT", "ABIDE_NODE_NAEM"].map(|name| Warning::UnknownVariable(name.to_owned())));
}

#[test]
fn other_spellings_give_the_same_configuration() {
    let clean = "roles = ['worker', 'log-server']\nlog-format = 'json'\nlisten-mode = 'tcp'\n\
        default-journal-retention = '0s'\nrocksdb-total-memory-size = '2 GiB'\ndefault-replication = 3\n\
        [worker.invoker]\nabort-timeout = '5m'\nno-proxy = ['a', 'b']";
    let file = "\u{feff}Roles = 'worker, Log_Server'\r\nlogFormat = 'JSON'\r\nlisten_mode = 'TCP'\r\n\
        default-journal-retention = 0\r\nrocksdb-total-memory-size = '2Gi'\r\n[replication]\r\nfactor = '5'\r\n\
        [worker.invoker]\r\nabort_timeout = '5 Minutes'\r\nno-proxy = 'a,b'";
    let variables = [
        ("ABIDE_ROLES", "worker,log-server\r"),
        ("ABIDE_LOG_FORMAT", "JSON\r"),
        ("ABIDE_LISTEN__MODE", "\"tcp\""),
        ("ABIDE_DEFAULT_JOURNAL_RETENTION", "0"),
        ("ABIDE_ROCKSDB_TOTAL_MEMORY_SIZE", "2048Mi"),
        ("ABIDE_DEFAULT_REPLICATION", "3\r"),
        ("ABIDE_WORKER_INVOKER_ABORT_TIMEOUT", "300S"),
        ("ABIDE_WORKER__INVOKER_NO_PROXY", "a, b"),
    ];
    let clean = load(clean, &[]).unwrap();
    assert_eq!(load(file, &[]).unwrap(), clean);
    assert_eq!(load("", &variables).unwrap(), clean);
}

#[test]
fn a_mistyped_variable_never_leaves_a_node_open() {
    let tls = "[tls]\ncertificate-file = 'a'\nkey-file = 'b'\nauthority-file = 'c'";
    let variables = [("ABIDE_ACCESS_MODE", "required"), ("ABIDE_TLS_MODE", "Required")];
    let (config, warnings) = load_with_warnings(tls, &variables).unwrap();
    assert_eq!(config.access.mode, abide_config::AccessMode::Required);
    assert_eq!(warnings[0].to_string(), "reading ABIDE_ACCESS_MODE as ABIDE_ACCESS__MODE");
    for name in ["ABIDE_ACCESS_MODE", "ABIDE_ACESS_MODE", "ABIDE_ACCESS__MOD", "ABIDE_ACCESS"] {
        let message = error_message("", &[(name, "required")]);
        assert!(message.starts_with(name), "{message}");
    }
}

#[test]
fn a_tilde_is_the_home_directory() {
    let mut config = load("base-dir = '~/data'\n[tls]\nkey-file = '~other/key'", &[]).unwrap();
    config.expand_home("/users/ada".as_ref());
    assert_eq!(config.base_dir.to_str(), Some("/users/ada/data"));
    assert_eq!(config.tls.key_file, Some("~other/key".into()));
}

#[test]
fn variables_of_test_harnesses_set_options_with_the_same_name() {
    let environment = owned(&[
        ("ABIDE_BASE_DIR", "/abide-data"),
        ("RESTATE_BASE_DIR", "/state"),
        ("RESTATE_BIFROST__DEFAULT_PROVIDER", "replicated"),
        ("RESTATE_DEFAULT_NUM_PARTITIONS", "1"),
        ("RESTATE_DEFAULT_RETRY_POLICY__INITIAL_INTERVAL", "2m"),
        ("RESTATE_DEFAULT_RETRY_POLICY__MAX_INTERVAL", "3m"),
        ("RESTATE_LOG_FILTER", "warn,restate=info"),
        ("RESTATE_REQUEST_IDENTITY_PRIVATE_KEY_PEM_FILE", "/key.pem"),
        ("RESTATE_CONNECT_TIMEOUT", "7s"),
        ("RESTATE_METADATA_CLIENT__ADDRESSES", "[http://runtime:5122]"),
        ("RESTATE_ROCKSDB_TOTAL_MEMORY_SIZE", "32 MB"),
        ("RESTATE_ROLES", "[worker,http-ingress]"),
        ("RESTATE_WORKER__INGRESS__BIND_ADDRESS", "0.0.0.0:8080"),
        ("RESTATE_WORKER__INVOKER__INACTIVITY_TIMEOUT", "0s"),
        ("HOME", "/root"),
    ]);
    let (environment, ignored) = adopt_restate_variables(None, environment);
    let (config, warnings) = Config::load(None, environment).unwrap();
    assert_eq!(config.base_dir.to_str(), Some("/abide-data"));
    assert_eq!(config.default_num_partitions, 1);
    let retries = &config.default_retry_policy;
    assert_eq!(retries.initial_interval, Duration::from_secs(120));
    assert_eq!(config.log_filter, "warn,abide=info");
    assert_eq!(config.metadata_client.addresses, ["http://runtime:5122"]);
    assert_eq!(config.roles, [Role::Worker, Role::HttpIngress]);
    let invoker = &config.worker.invoker;
    assert_eq!(invoker.inactivity_timeout, Duration::ZERO);
    assert_eq!(invoker.connect_timeout, Duration::from_secs(7));
    let key = invoker.request_identity_private_key_pem_file.as_deref();
    assert_eq!(key, Some(Path::new("/key.pem")));
    assert_eq!(warnings, []);
    assert_eq!(
        ignored[0].to_string(),
        "ignoring settings without an equivalent option: RESTATE_BIFROST__DEFAULT_PROVIDER, \
         RESTATE_ROCKSDB_TOTAL_MEMORY_SIZE, RESTATE_WORKER__INGRESS__BIND_ADDRESS"
    );
}

#[test]
fn a_configuration_file_for_restate_sets_options_with_the_same_name() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    let text = r#"
        tracing-endpoint = "http://jaeger:4317"
        default-num-partitions = 7
        roles = ["worker", "admin"]
        tracing-filter = "info"
        [worker.invoker]
        abort-timeout = "3m"
        no-such-option = 1
    "#;
    file.write_all(text.as_bytes()).unwrap();
    let environment =
        owned(&[("RESTATE_CONFIG", file.path().to_str().unwrap()), ("RESTATE_DEFAULT_NUM_PARTITIONS", "3")]);
    let (environment, ignored) = adopt_restate_variables(None, environment);
    let (config, _) = Config::load(None, environment).unwrap();
    let endpoint = config.tracing_endpoint.as_deref();
    assert_eq!(endpoint, Some("http://jaeger:4317"));
    assert_eq!(config.default_num_partitions, 3);
    assert_eq!(config.roles, [Role::Worker, Role::Admin]);
    let abort_timeout = config.worker.invoker.abort_timeout;
    assert_eq!(abort_timeout, Duration::from_secs(180));
    assert_eq!(
        ignored[0].to_string(),
        "ignoring settings without an equivalent option: RESTATE_TRACING_FILTER, \
         RESTATE_WORKER__INVOKER__NO_SUCH_OPTION"
    );
}

#[test]
fn an_unknown_key_of_a_section_is_refused_in_each_source() {
    let in_file = error_message("[metadata-server]\nvoters-max = 3", &[]);
    assert!(in_file.starts_with("FILE:2: `metadata-server`: unknown field `voters-max`"), "{in_file}");
    assert!(in_file.contains("`max-voters`"), "{in_file}");
    for (name, value, key) in [
        ("ABIDE_WORKER__MAX_COMMAND_BATCH_SIZE", "5", "max-command-batch-size"),
        ("ABIDE_LOG_SERVER__FREE_SPACE_MIN", "1 GiB", "free-space-min"),
        ("ABIDE_NETWORKING", r#"{reconnect-interval-max = "1s"}"#, "reconnect-interval-max"),
    ] {
        let message = error_message("", &[(name, value)]);
        assert!(message.starts_with(name), "{message}");
        assert!(message.contains(&format!("unknown field `{key}`")), "{message}");
    }
}

#[test]
fn a_doubtful_value_is_shown_as_it_is_stored() {
    let file = "node-name = '4096'\n[worker]\ncleanup-interval = '1.800s'\n[log-server]\nmin-free-space = 0";
    let (_, warnings) = load_with_warnings(file, &[("ABIDE_MEMORY_LIMIT", "4096")]).unwrap();
    assert_eq!(
        warnings,
        [
            "ABIDE_MEMORY_LIMIT: `memory-limit` is 4 KiB, because a number without a unit counts bytes; add a unit, such as 4096MiB",
            "FILE:3: `worker.cleanup-interval` is 1s 800ms, because a point starts a fraction; write thousands without it",
        ]
    );
}

#[test]
fn numbers_and_folders_are_read_as_people_write_them() {
    let file = "bind-port = 5000.0\nworker.snapshots.destination = '/a/folder'";
    let config = load(file, &[("ABIDE_DEFAULT_NUM_PARTITIONS", "1,200")]).unwrap();
    assert_eq!((config.bind_port, config.default_num_partitions), (5000, 1200));
    assert_eq!(config.worker.snapshots.destination.unwrap(), "file:///a/folder");
    assert!(error_message("default-num-partitions = '1.5'", &[]).contains("invalid number '1.5'"));
    assert!(error_message("default-num-partitions = 1.5", &[]).contains("invalid number '1.5'"));
}

#[test]
fn errors_contain_the_key_the_value_and_a_hint() {
    type Case<'a> = (&'a str, &'a [(&'a str, &'a str)], &'a str);
    let cases: &[Case<'_>] = &[
        ("bind-prot = 1", &[], "FILE:1: unknown field `bind-prot`, expected one of `roles`, `node-name`"),
        (
            "[worker.invoker]\nabort-timout = '1s'",
            &[],
            "FILE:2: `worker.invoker`: unknown field `abort-timout`, expected one of `inactivity-timeout`",
        ),
        (
            "[worker]\ncleanup-interval = 'soon'",
            &[],
            "invalid duration 'soon': use a format such as 10s, 1m, 1s 500ms, 1d or PT1M30S",
        ),
        ("bind-port = 70000", &[], "`bind-port`: invalid number '70000': use a whole number from 0 to 65535"),
        ("roles = ['wroker']", &[], "invalid role 'wroker': use metadata-server"),
        ("bind-ip = 'localhost'", &[], "`bind-ip`: invalid IP address 'localhost': use a format such as 0.0.0.0 or ::"),
        (
            "[networking]\nmessage-size-limit = '32 MiX'",
            &[],
            "invalid size '32 MiX': use a format such as 32 MiB, 512MB or 4096",
        ),
        ("bind-port = ", &[], "cannot parse FILE: "),
        ("", &[("ABIDE_BIND_PORT", "many")], "ABIDE_BIND_PORT: `bind-port`: "),
        ("", &[("ABIDE_WORKER__CLEANUP_INTERVALL", "1h")], "ABIDE_WORKER__CLEANUP_INTERVALL: `worker`: unknown field"),
        ("", &[("ABIDE_ROLES", "[worker")], "ABIDE_ROLES: invalid list or table"),
        ("", &[("ABIDE_ROLES", "worker,cook")], "ABIDE_ROLES: "),
        (
            "",
            &[("ABIDE_LOG_FORMAT", "xml")],
            "ABIDE_LOG_FORMAT: `log-format`: invalid log format 'xml': use pretty, compact or json",
        ),
    ];
    for (file, environment, expected) in cases {
        let actual = error_message(file, environment);
        assert!(actual.contains(expected), "{file}{environment:?}: {actual}");
    }
}

#[test]
fn values_out_of_range_are_rejected() {
    let cases = [
        ("roles = []", "invalid value [] for `roles`: specify at least one role"),
        (
            "cluster-name = '../etc'",
            "invalid value '../etc' for `cluster-name`: use letters, digits, '-', '_' and '.', and do not \
             start with '.'",
        ),
        ("location = 'eu.'", "invalid value 'eu.' for `location`: use the format `region` or `region.zone`"),
        ("default-num-partitions = 0", "invalid value 0 for `default-num-partitions`: use 1 to 65535"),
        (
            "advertised-address = 'here'",
            "invalid value 'here' for `advertised-address`: use the format host:port, such as 10.0.0.1:5122",
        ),
        (
            "[admin]\nbind-port = 8080",
            "invalid value 8080 for `admin.bind-port`: `ingress.bind-port` uses the same port",
        ),
        (
            "[dial-in]\nbind-port = 9070",
            "invalid value 9070 for `dial-in.bind-port`: `admin.bind-port` uses the same port",
        ),
        (
            "[dial-in]\nbind-port = 9060\nbind-ip = '0.0.0.0'",
            "invalid value 0.0.0.0 for `dial-in.bind-ip`: runners send their tokens to this port, so set `tls.mode`, \
             or use a loopback address such as 127.0.0.1",
        ),
        (
            "[networking]\nfailure-timeout = '200ms'",
            "invalid value 200ms for `networking.failure-timeout`: use 300ms or more",
        ),
        (
            "[ingress]\nrequest-size-limit = '64 MiB'",
            "invalid value 64 MiB for `ingress.request-size-limit`: use at most \
             `networking.message-size-limit` (32 MiB)",
        ),
        (
            "[metadata-server]\nmax-voters = 4",
            "invalid value 4 for `metadata-server.max-voters`: use an odd number, because an even one \
             does not survive more failures",
        ),
        (
            "[default-retry-policy]\nexponentiation-factor = 0.5",
            "invalid value 0.5 for `default-retry-policy.exponentiation-factor`: use 1.0 or more",
        ),
        (
            "[default-retry-policy]\ninitial-interval = '2m'",
            "invalid value 2m for `default-retry-policy.initial-interval`: use at most \
             `default-retry-policy.max-interval` (1m)",
        ),
        (
            "rocksdb-total-memory-size = '1 MiB'",
            "invalid value 1 MiB for `rocksdb-total-memory-size`: use 64 MiB or more",
        ),
        (
            "[log-server]\nrocksdb-memory-ratio = 2.0",
            "invalid value 2 for `log-server.rocksdb-memory-ratio`: use more than 0 and at most 1",
        ),
    ];
    for (file, expected) in cases {
        let line = file.lines().count();
        assert_eq!(error_message(file, &[]), format!("FILE:{line}: {expected}"));
    }
}

#[test]
fn a_missing_file_is_named() {
    let error = Config::load(Some("/nowhere/abide.toml".as_ref()), []).unwrap_err();
    assert_eq!(error.to_string(), "cannot read configuration file /nowhere/abide.toml");
}

#[test]
fn messages_name_invisible_characters_comments_and_variables_in_paths() {
    let error = error_message("node-name = 'a'\r\ncluster-name\u{a0}= 'shop'", &[]);
    assert!(error.contains("line 2") && error.contains("no-break space"), "{error}");
    let error = error_message("", &[("ABIDE_DEFAULT_NUM_PARTITIONS", "24 # for now")]);
    assert!(error.contains("includes the comment after '#'"), "{error}");
    for (file, variables, words) in [
        ("", &[("ABIDE_BASE_DIR", "data # ours")][..], "is read with that comment"),
        ("base-dir = '$HOME/abide'", &[], "variables are not replaced"),
    ] {
        let text = load_with_warnings(file, variables).unwrap().1.concat();
        assert!(text.contains(words), "{text}");
    }
}

#[test]
fn two_configurations_differ_in_their_keys() {
    let one = load("", &[]).unwrap();
    let other = load("cpu-limit = 2\ningress.bind-port = 1", &[]).unwrap();
    assert_eq!(one.differences(&other), ["cpu-limit", "ingress.bind-port"]);
    assert!(one.differences(&one).is_empty());
    let mut rotated = other.clone();
    rotated.worker.snapshots.aws_session_token = Some("new".to_owned());
    assert_eq!(one.differences(&rotated), ["cpu-limit", "ingress.bind-port", "worker.snapshots.aws-session-token"]);
}

#[test]
fn the_type_of_an_option_decides_how_a_variable_is_read() {
    for text in ["[k9Zq", "{k9Zq", "[k9Zq]", "[1]", "{}", "00731"] {
        let environment = [
            ("ABIDE_WORKER__SNAPSHOTS__AWS_SECRET_ACCESS_KEY", text),
            ("RESTATE_WORKER__SNAPSHOTS__AWS_SESSION_TOKEN", text),
            ("ABIDE_TRACING_HEADERS__X_TEAM", text),
        ];
        let (environment, _) = adopt_restate_variables(None, owned(&environment));
        let (config, _) = Config::load(None, environment).unwrap();
        assert_eq!(config.worker.snapshots.aws_secret_access_key.unwrap(), text);
        assert_eq!(config.worker.snapshots.aws_session_token.unwrap(), text);
        assert_eq!(config.tracing_headers["x-team"], text);
    }
    let file = "default-replication = { zone = 2, node = 3 }\ntracing-headers = { a = 'b' }\n\
        ingress.kafka-clusters = [{ name = 'k', brokers = ['b:1'] }]\nworker.invoker.no-proxy = ['[::1]:80']";
    let variables = [
        ("ABIDE_DEFAULT_REPLICATION", "{ zone = 2, 'node' = 3 }"),
        ("ABIDE_TRACING_HEADERS", "{ a = 'b' }"),
        ("ABIDE_INGRESS__KAFKA_CLUSTERS", "[{ name = 'k', brokers = ['b:1'] }]"),
        ("ABIDE_WORKER__INVOKER__NO_PROXY", "[::1]:80"),
    ];
    assert_eq!(load("", &variables).unwrap(), load(file, &[]).unwrap());
    let error = error_message("", &[("ABIDE_WORKER__CLEANUP_INTERVAL", "[1h")]);
    assert!(error.contains("invalid duration '[1h'"), "{error}");
}

/// Digits, so that it is also read as a number.
const SECRET: &str = "73190428";

#[test]
fn an_error_in_a_file_names_its_line_and_no_secret() {
    let files = [
        ("[worker.snapshots]\naws-secret-access-key = \"SECRET", "line 2"),
        ("[worker.snapshots]\naws-secret-access-key: SECRET", "line 2"),
        ("[worker]\nsnapshots = { aws-region = 'a', aws-session-token = xSECRET }", "line 2"),
        ("[worker.snapshots]\naws-session-token = SECRETSECRETSECRET", "line 2"),
        ("[worker.snapshots]\naws-session-token = ['SECRET']", "FILE:2"),
        ("[worker.snapshots]\naws-sessions-token = 'SECRET'", "FILE:2"),
        ("[worker.invoker]\nhttp-proxy = http://user:SECRET@proxy", "line 2"),
        ("[worker.invoker]\nadditional-request-headers = 'authorization: SECRET'", "FILE:2"),
        ("[tracing-headers]\nx-team = 'SECRET", "line 2"),
        ("[[ingress.kafka-clusters]]\n'ssl.key.pem' = \"\"\"\nSECRET\\q\n\"\"\"", "line 3"),
        ("[[ingress.kafka-clusters]]\nname = 'k'\nbrokers = []\n'sasl.password' = SECRET", "FILE:1"),
    ];
    for (file, place) in files {
        let error = error_message(&file.replace("SECRET", SECRET), &[]);
        assert!(error.contains(place) && !error.contains(SECRET), "{file}: {error}");
    }
}

#[test]
fn an_error_in_a_variable_names_it_and_no_secret() {
    let variables = [
        ("ABIDE_WORKER__SNAPSHOTS", "{ aws-secret-access-key = 'SECRET' "),
        ("ABIDE_WORKER__SNAPSHOTS", "aws-secret-access-key=SECRET"),
        ("ABIDE_WORKER__SNAPSHOTS__AWS_SECRET_KEY", "[SECRET"),
        ("ABIDE_TRACING_HEADERS", "x-team=SECRET, expected SECRET"),
        ("ABIDE_TRACING_HEADERS", "{ x-team: 'SECRET' }"),
        ("ABIDE_TRACING_HEADERS", "{ x-team = SECRETSECRETSECRET }"),
        ("ABIDE_INGRESS__KAFKA_CLUSTERS", "name=k,sasl.password=SECRET"),
        ("ABIDE_INGRESS__KAFKA_CLUSTERS", "['sasl.password=SECRET']"),
        ("ABIDE_INGRESS__KAFKA_CLUSTERS", "[{ name = 'k', brokers = [], 'sasl.password' = SECRET }]"),
    ];
    for (name, value) in variables {
        let error = error_message("", &[(name, &value.replace("SECRET", SECRET))]);
        assert!(error.starts_with(name) && !error.contains(SECRET), "{value}: {error}");
    }
}

#[test]
fn a_warning_quotes_no_secret() {
    let (_, warnings) = load_with_warnings(&format!("tracing-headers.x-key-file = '${SECRET}'"), &[]).unwrap();
    assert_eq!(warnings, [""; 0]);
}

/// The options that take an address. `URL` stands for it.
const ADDRESS_OPTIONS: [(&str, &str); 13] = [
    ("ABIDE_ADVERTISED_ADDRESS", "URL"),
    ("ABIDE_INGRESS__ADVERTISED_ADDRESS", "URL"),
    ("ABIDE_ADMIN__ADVERTISED_ADDRESS", "URL"),
    ("ABIDE_DIAL_IN", "{ bind-ip = '127.0.0.1', bind-port = 9999, advertised-address = 'URL' }"),
    ("ABIDE_METADATA_CLIENT__ADDRESSES", "['URL']"),
    ("ABIDE_TRACING_ENDPOINT", "URL"),
    ("ABIDE_TRACING_SERVICES_ENDPOINT", "URL"),
    ("ABIDE_WORKER__INVOKER__HTTP_PROXY", "URL"),
    ("ABIDE_WORKER__SNAPSHOTS__DESTINATION", "URL"),
    ("ABIDE_WORKER__SNAPSHOTS__BACKUP_DESTINATIONS", "['URL']"),
    ("ABIDE_WORKER__SNAPSHOTS__AWS_ENDPOINT_URL", "URL"),
    ("ABIDE_INGRESS__ALLOWED_ORIGINS", "['URL']"),
    ("ABIDE_INGRESS__KAFKA_CLUSTERS", "[{ name = 'k', brokers = ['URL'] }]"),
];

/// The options whose values can be URLs, but are other texts without a scheme.
const TEXT_OPTIONS: [(&str, &str); 5] = [
    ("ABIDE_ACCESS__ISSUERS", "[{ issuer = 'URL', audience = 'a', claim = 'c', keys = 'URL' }]"),
    ("ABIDE_INGRESS__KAFKA_CLUSTERS", "[{ name = 'k', brokers = ['b:1'], 'schema.registry.url' = 'URL' }]"),
    ("ABIDE_WORKER__INVOKER__ADDITIONAL_REQUEST_HEADERS", "{ x-callback = 'URL' }"),
    ("ABIDE_BIND_IP", "URL"),
    ("ABIDE_SHUTDOWN_TIMEOUT", "URL"),
];

#[test]
fn neither_an_error_nor_a_formatted_configuration_has_the_credentials_of_a_url() {
    let urls = [
        "http://ada:SECRET@host:80",
        "https://SECRET@host:80/",
        "https://host:80/path?code=SECRET",
        "http://ada:a/b#SECRET@host:80",
        "s3://KEY:SECRET@bucket/prefix",
        "ftp://ada:SECRET@",
    ];
    let all_options = ADDRESS_OPTIONS.iter().chain(&TEXT_OPTIONS);
    let with_scheme = all_options.flat_map(|option| urls.map(|url| (option, url)));
    let without_scheme = ADDRESS_OPTIONS.iter().map(|option| (option, "ada:SECRET@host:80"));
    for ((name, value), url) in with_scheme.chain(without_scheme) {
        let value = value.replace("URL", &url.replace("SECRET", SECRET));
        let shown = match load("", &[(name, &value)]) {
            Ok(config) => {
                let formatted = config.to_toml();
                assert_eq!(load(&formatted, &[]).unwrap().to_toml(), formatted, "{name}={value}");
                formatted
            }
            Err(error) => error.to_string(),
        };
        assert!(shown.contains("***") && !shown.contains(SECRET), "{name}={value}: {shown}");
    }
}

#[test]
fn a_destination_with_a_password_is_refused() {
    let error = error_message("", &[("ABIDE_WORKER__SNAPSHOTS__DESTINATION", "s3://KEY:a/b@bucket/prefix")]);
    assert!(error.contains("'s3://***@bucket/prefix'") && error.contains("remove the user"), "{error}");
    load("", &[("ABIDE_WORKER__SNAPSHOTS__DESTINATION", "s3://bucket/team@example.com")]).unwrap();
}

#[test]
fn a_file_for_restate_is_decoded_or_ignored_with_the_reason() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let adopted = |content: &[u8]| {
        std::fs::write(&file, content).unwrap();
        adopt_restate_variables(None, owned(&[("RESTATE_CONFIG", file.path().to_str().unwrap())]))
    };
    let utf_16 = Vec::from_iter("\u{feff}default-num-partitions = 3".encode_utf16().flat_map(u16::to_le_bytes));
    assert_eq!(adopted(&utf_16), (owned(&[("ABIDE_DEFAULT_NUM_PARTITIONS", "3")]), Vec::new()));
    let (_, ignored) = adopted(b"# M\xFCller");
    assert!(ignored[0].to_string().ends_with("line 1 is not valid UTF-8: save the text as UTF-8"), "{ignored:?}");
}
