//! Translates configuration files of service registries, so that a node can start with one.
//!
//! Such a file has the sections of [`SECTIONS`] instead of ours. The two can be mixed, and our options win. Start at
//! [`translate`].

use toml::{Table, Value};

/// A section, and the keys in it that have an equivalent.
type Section = (&'static str, &'static [Key]);

struct Key {
    /// Names for the same thing, with hyphens.
    names: &'static [&'static str],
    /// Our option.
    option: &'static str,
    convert: fn(Value) -> Option<Value>,
}

const fn key(names: &'static [&'static str], option: &'static str) -> Key {
    converted(names, option, Some)
}

const fn converted(names: &'static [&'static str], option: &'static str, convert: fn(Value) -> Option<Value>) -> Key {
    Key { names, option, convert }
}

const PEERS: &[&str] = &["peers", "nodes", "members", "seeds", "seed-nodes"];
const RATE: &[&str] = &["requests-per-second", "rps", "rate", "limit"];

const SECTIONS: [Section; 7] = [
    (
        "server",
        &[
            key(&["node-id", "node-name", "id", "name"], "node-name"),
            key(&["host", "bind-ip", "ip"], "ingress.bind-ip"),
            key(&["port", "http-port"], "ingress.bind-port"),
            converted(
                &["address", "bind", "bind-address", "listen", "listen-addr", "http-address"],
                "ingress.bind-address",
                socket_address,
            ),
            key(&["peer-port"], "bind-port"),
            key(&["admin-port"], "admin.bind-port"),
            key(&["data-dir", "data-path"], "base-dir"),
            key(&["location"], "location"),
            key(&["threads", "workers", "worker-threads"], "default-thread-pool-size"),
        ],
    ),
    (
        "cluster",
        &[
            key(&["name", "cluster-name", "id", "cluster-id"], "cluster-name"),
            key(&["node-id", "node-name"], "node-name"),
            key(&["port", "peer-port"], "bind-port"),
            key(&["address", "bind", "bind-address", "listen"], "bind-address"),
            key(&["advertise-address", "advertised-address"], "advertised-address"),
            key(PEERS, "metadata-client.addresses"),
            key(&["bootstrap"], "auto-provision"),
            key(&["partitions"], "default-num-partitions"),
        ],
    ),
    (
        "replication",
        &[
            converted(&["factor", "replication-factor", "replicas"], "default-replication", quorum),
            key(&["quorum", "write-quorum"], "default-replication"),
        ],
    ),
    ("lease", &[converted(&["ttl-secs", "ttl", "default-ttl"], "worker.instance-lease", seconds)]),
    ("cache", &[key(&["memory", "max-memory", "memory-limit"], "rocksdb-total-memory-size")]),
    (
        "ratelimit",
        &[
            key(RATE, "ingress.rate-limit.requests-per-second"),
            key(
                &["client-requests-per-second", "per-client", "per-ip"],
                "ingress.rate-limit.client-requests-per-second",
            ),
            key(&["burst-duration"], "ingress.rate-limit.burst"),
        ],
    ),
    ("logging", &[key(&["level", "filter"], "log-filter"), converted(&["format"], "log-format", log_format)]),
];

/// Replaces the sections of a service registry by our options. Returns the keys that have no equivalent.
pub(crate) fn translate(config: &mut Table) -> Vec<String> {
    let mut unknown = Vec::new();
    for (section, keys) in SECTIONS {
        let Some(Value::Table(mut values)) = config.remove(section) else {
            continue;
        };
        combine(section, &mut values);
        for (name, value) in values {
            let wanted = normalized(&name);
            let key = keys.iter().find(|key| key.names.contains(&wanted.as_str()));
            let translated = key.and_then(|key| Some((key.option, (key.convert)(value)?)));
            let is_set = translated.is_some_and(|(option, value)| set(config, option, value));
            if !is_set {
                unknown.push(format!("{section}.{name}"));
            }
        }
    }
    unknown
}

fn normalized(name: &str) -> String {
    name.to_ascii_lowercase().replace('_', "-")
}

/// The name with which a section has one of these keys.
fn find(values: &Table, names: &[&str]) -> Option<String> {
    values.keys().find(|name| names.contains(&normalized(name).as_str())).cloned()
}

/// Replaces the keys whose meaning depends on others in their section.
fn combine(section: &str, values: &mut Table) {
    if let Some(name) = find(values, &["enabled"]) {
        match (section, values[&name].as_bool()) {
            (_, Some(true)) => _ = values.remove(&name),
            ("cluster", Some(false)) => {
                values.retain(|other, _| other != name && !PEERS.contains(&&*normalized(other)))
            }
            ("replication", Some(false)) => *values = Table::from_iter([("quorum".to_owned(), 1.into())]),
            ("ratelimit", Some(false)) => values.clear(),
            _ => {}
        }
    }
    match section {
        "server" => {
            combine_location(values);
            add_admin_port(values);
        }
        "ratelimit" => _ = combine_burst(values),
        _ => {}
    }
}

fn combine_location(values: &mut Table) {
    let names = ["region", "zone"].into_iter().filter_map(|name| find(values, &[name]));
    let names: Vec<_> = names.filter(|name| values[name].is_str()).collect();
    let parts: Vec<_> = names.iter().filter_map(|name| values.remove(name)).collect();
    let parts: Vec<_> = parts.iter().filter_map(Value::as_str).filter(|part| !part.is_empty()).collect();
    if !parts.is_empty() {
        values.entry("location").or_insert(parts.join(".").into());
    }
}

/// Such files have no port for the admin API, so the nodes of one machine would all take the same. The last digit of
/// their peer ports tells them apart.
fn add_admin_port(values: &mut Table) {
    const FIRST_ADMIN_PORT: i64 = 9070;
    let peer_port = find(values, &["peer-port"]).and_then(|name| integer(&values[&name]));
    if let Some(peer_port) = peer_port.filter(|_| find(values, &["admin-port"]).is_none()) {
        values.insert("admin-port".to_owned(), (FIRST_ADMIN_PORT + peer_port % 10).into());
    }
}

fn socket_address(address: Value) -> Option<Value> {
    Some(address.as_str()?.replacen("localhost:", "127.0.0.1:", 1).into())
}

/// Turns a number of requests into the time that they take at the rate.
fn combine_burst(values: &mut Table) -> Option<()> {
    let name = find(values, &["burst-size", "burst"])?;
    let rate = integer(&values[&find(values, RATE)?])?;
    let millis = integer(&values[&name])?.checked_mul(1000)?.checked_div(rate)?;
    values.remove(&name);
    values.insert("burst-duration".to_owned(), format!("{}ms", millis.max(1)).into());
    Some(())
}

fn integer(value: &Value) -> Option<i64> {
    value.as_integer().or_else(|| value.as_str()?.trim().parse().ok())
}

fn seconds(value: Value) -> Option<Value> {
    Some(integer(&value).map_or(value, |seconds| format!("{seconds}s").into()))
}

/// Sets an option unless the file has it. Returns false if its section is not a table.
fn set(config: &mut Table, option: &str, value: Value) -> bool {
    let (parents, name) = option.rsplit_once('.').unwrap_or(("", option));
    let mut table = config;
    for part in parents.split('.').filter(|part| !part.is_empty()) {
        let next = table.entry(part).or_insert_with(|| Table::new().into());
        let Some(next) = next.as_table_mut() else {
            return false;
        };
        table = next;
    }
    table.entry(name).or_insert(value);
    true
}

/// The number of copies that a record needs, from the number of replicas.
fn quorum(replicas: Value) -> Option<Value> {
    Some(Value::Integer(integer(&replicas)? / 2 + 1))
}

fn log_format(format: Value) -> Option<Value> {
    let format = match format.as_str()?.to_ascii_lowercase().as_str() {
        "json" => "json",
        "text" | "plain" | "compact" => "compact",
        "pretty" => "pretty",
        _ => return None,
    };
    Some(format.into())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::fs;

    use expect_test::expect;

    use crate::Config;

    /// Loads a file, and returns what differs from the defaults, and the warnings.
    fn load(text: &str) -> String {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node1.toml");
        fs::write(&path, text).unwrap();
        let (config, warnings) = Config::load(Some(&path), []).unwrap();
        let defaults = Config::default().to_toml();
        let defaults: Vec<_> = defaults.lines().collect();
        let config = config.to_toml();
        let changed = config.lines().filter(|line| !defaults.contains(line));
        let warnings = warnings.iter().map(|warning| {
            let warning = warning.to_string();
            warning.replace(path.to_str().unwrap(), "node1.toml")
        });
        let lines = changed.map(str::to_owned).chain(warnings);
        lines.map(|line| line + "\n").collect()
    }

    #[test]
    fn a_node_starts_with_the_file_of_a_service_registry() {
        let changed = load(
            r#"
            [server]
            node_id = "node1"
            host = "0.0.0.0"
            port = 8081
            data_dir = "./data"
            [cluster]
            name = "shop"
            port = 9091
            peers = ["node1:9091", "node2:9091"]
            bootstrap = true
            [replication]
            factor = 3
            batch_size = 100
            [lease]
            default_ttl = 30
            [cache]
            max_memory = "512MB"
            [ratelimit]
            requests_per_second = 1000
            [logging]
            level = "debug"
            format = "json"
            file = "node1.log"
            "#,
        );
        expect![[r#"
            node-name = "node1"
            cluster-name = "shop"
            base-dir = "./data"
            default-replication = 2
            bind-port = 9091
            rocksdb-total-memory-size = "500000 KiB"
            log-filter = "debug"
            log-format = "json"
            bind-ip = "0.0.0.0"
            bind-port = 8081
            requests-per-second = 1000
            addresses = [
                "node1:9091",
                "node2:9091",
            node1.toml: ignoring `replication.batch_size`, which has no equivalent
            node1.toml: ignoring `logging.file`, which has no equivalent
        "#]]
        .assert_eq(&changed);
    }

    /// A file whose sections are all enabled, or all disabled.
    fn with_switches(is_enabled: bool) -> String {
        format!(
            r#"
            server = {{ node_id = "a", listen_addr = "localhost:8081", peer_port = 9091, region = "west", zone = "b" }}
            cluster = {{ enabled = {is_enabled}, peers = ["127.0.0.1:9090"] }}
            replication = {{ enabled = {is_enabled}, factor = 5 }}
            lease = {{ ttl_secs = 90 }}
            cache = {{ enabled = {is_enabled} }}
            ratelimit = {{ enabled = {is_enabled}, requests_per_second = 400, burst_size = 100 }}
            "#
        )
    }

    #[test]
    fn keys_that_depend_on_each_other_take_effect_together() {
        expect![[r#"
            node-name = "a"
            location = "west.b"
            default-replication = 3
            bind-port = 9091
            bind-address = "127.0.0.1:8081"
            requests-per-second = 400
            burst = "250ms"
            bind-port = 9071
            addresses = ["127.0.0.1:9090"]
            instance-lease = "1m 30s"
        "#]]
        .assert_eq(&load(&with_switches(true)));
        expect![[r#"
            node-name = "a"
            location = "west.b"
            default-replication = 1
            bind-port = 9091
            bind-address = "127.0.0.1:8081"
            bind-port = 9071
            instance-lease = "1m 30s"
            node1.toml: ignoring `cache.enabled`, which has no equivalent
        "#]]
        .assert_eq(&load(&with_switches(false)));
    }

    #[test]
    fn options_of_this_program_win() {
        let changed = load("node-name = \"a\"\n[server]\nnode_id = \"b\"\n");
        expect![[r#"
            node-name = "a"
        "#]]
        .assert_eq(&changed);
    }
}
