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

const SECTIONS: [Section; 7] = [
    (
        "server",
        &[
            key(&["node-id", "node-name", "id", "name"], "node-name"),
            key(&["host", "bind-ip", "ip"], "ingress.bind-ip"),
            key(&["port", "http-port"], "ingress.bind-port"),
            key(&["address", "bind", "bind-address", "listen", "http-address"], "ingress.bind-address"),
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
            key(&["peers", "nodes", "members", "seeds", "seed-nodes"], "metadata-client.addresses"),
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
    // The duration of leases is fixed.
    ("lease", &[]),
    ("cache", &[key(&["memory", "max-memory", "memory-limit"], "rocksdb-total-memory-size")]),
    (
        "ratelimit",
        &[
            key(&["requests-per-second", "rps", "rate", "limit"], "ingress.rate-limit.requests-per-second"),
            key(
                &["client-requests-per-second", "per-client", "per-ip"],
                "ingress.rate-limit.client-requests-per-second",
            ),
        ],
    ),
    ("logging", &[key(&["level", "filter"], "log-filter"), converted(&["format"], "log-format", log_format)]),
];

/// Replaces the sections of a service registry by our options. Returns the keys that have no equivalent.
pub(crate) fn translate(config: &mut Table) -> Vec<String> {
    let mut unknown = Vec::new();
    for (section, keys) in SECTIONS {
        let Some(Value::Table(values)) = config.remove(section) else {
            continue;
        };
        for (name, value) in values {
            let wanted = name.to_ascii_lowercase().replace('_', "-");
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
    let quoted = || replicas.as_str()?.trim().parse().ok();
    Some(Value::Integer(replicas.as_integer().or_else(quoted)? / 2 + 1))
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
            node1.toml: ignoring `lease.default_ttl`, which has no equivalent
            node1.toml: ignoring `logging.file`, which has no equivalent
        "#]]
        .assert_eq(&changed);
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
