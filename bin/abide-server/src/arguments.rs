//! The command-line options of the server.
//!
//! Start at [`Arguments::config`], which loads the configuration from all sources. Options override environment
//! variables, which override the configuration file.

use std::error::Error;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use abide_config::{Config, LogFormat, RESTATE_FILE_VARIABLE, Warning, adopt_restate_variables, host_name};
use abide_input::network::CONTAINER_HOST;
use abide_input::{duration, number};
use abide_types::{ReplicationSpec, Role};
use clap::{ArgAction, Parser, ValueEnum};

use crate::volumes::{self, DataElsewhere};

/// Run a node of an Abide cluster.
#[derive(Debug, Parser)]
#[command(name = "abide-server", version = abide_version::VERSION, after_help = AFTER_HELP)]
pub(crate) struct Arguments {
    /// Read the configuration from this TOML file
    #[arg(short = 'c', long, value_name = "FILE", env = CONFIG_VARIABLE, hide_env_values = true)]
    pub(crate) config_file: Option<PathBuf>,
    /// Accept `RESTATE_` environment variables, which test harnesses set for containers
    #[arg(long, env = RESTATE_VARIABLE, hide_env_values = true)]
    restate_variables: bool,
    /// Use the defaults for a container, as the image does: store data on its volume, bind all addresses, and trust
    /// the container's host unless a configuration file or an advertised address is given
    #[arg(long, env = CONTAINER_VARIABLE, hide_env_values = true)]
    container: bool,
    /// Print the effective configuration and exit
    #[arg(long)]
    pub(crate) dump_config: bool,
    /// Use the defaults for production: do not create a cluster automatically
    #[arg(long)]
    production: bool,
    /// Set the name of this node, which must be unique and cannot change [default: the name stored in the base
    /// directory, or else the host name]
    #[arg(long, value_name = "NAME")]
    node_name: Option<String>,
    /// Set the name of the cluster to create or join [default: localcluster]
    #[arg(long, value_name = "NAME")]
    cluster_name: Option<String>,
    /// Set the roles of this node, separated by commas [default: all]
    #[arg(long, value_name = "ROLES", value_delimiter = ',')]
    roles: Option<Vec<Role>>,
    /// Set the location of this node, as `region` or `region.zone`; replicas are spread over different locations
    #[arg(long, value_name = "LOCATION")]
    location: Option<String>,
    /// Store data in this directory [default: abide-data]
    #[arg(long, value_name = "DIRECTORY")]
    base_dir: Option<PathBuf>,
    /// Bind all ports to this IP address [default: 127.0.0.1, or all addresses if the advertised address or a metadata
    /// address names another host]
    #[arg(long, value_name = "IP")]
    bind_ip: Option<IpAddr>,
    /// Set the node port [default: 5122]
    #[arg(long, value_name = "PORT", value_parser = number::parse::<u16>)]
    bind_port: Option<u16>,
    /// Bind the node port to this address; overrides `--bind-ip` and `--bind-port`
    #[arg(long, value_name = "IP:PORT")]
    bind_address: Option<SocketAddr>,
    /// Set the address of the node port for other nodes [default: the bound address, or the host name]
    #[arg(long, value_name = "HOST:PORT")]
    advertised_address: Option<String>,
    /// Create a cluster if none exists; enable it on one node at most [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", action = ArgAction::Set)]
    auto_provision: Option<bool>,
    /// Set the number of partitions of a new cluster [default: 24]
    #[arg(long, value_name = "COUNT", value_parser = number::parse::<u16>)]
    default_num_partitions: Option<u16>,
    /// Set how many replicas must store a write in a new cluster, or the numbers of zones and replicas, such as `{zone:
    /// 2, node: 3}`
    #[arg(long, value_name = "REPLICATION")]
    default_replication: Option<ReplicationSpec>,
    /// Join the cluster through the node ports of these metadata servers, separated by commas
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',', alias = "metadata-store-address")]
    metadata_addresses: Option<Vec<String>>,
    /// Set the log filter, in the syntax of RUST_LOG [default: warn,abide=info]
    #[arg(long, value_name = "FILTER")]
    log_filter: Option<String>,
    /// Set the format of log messages [default: pretty]
    #[arg(long, value_name = "FORMAT", ignore_case = true)]
    log_format: Option<Format>,
    /// Disable colours in the log
    #[arg(long)]
    log_disable_ansi_codes: bool,
    /// Limit the time for a graceful shutdown [default: 1m]
    #[arg(long, value_name = "DURATION", value_parser = duration::explained)]
    shutdown_timeout: Option<Duration>,
}

const AFTER_HELP: &str = "\
Options override environment variables, which override the configuration file.

Examples:
  abide-server
  abide-server --config-file /etc/abide/abide.toml --node-name node1";

/// The environment variable with the path of the configuration file.
const CONFIG_VARIABLE: &str = "ABIDE_CONFIG";

/// The environment variable that enables variables for the Restate server.
const RESTATE_VARIABLE: &str = "ABIDE_RESTATE_VARIABLES";

/// The environment variable that selects the defaults for a container.
const CONTAINER_VARIABLE: &str = "ABIDE_CONTAINER";

/// Environment variables that start like options of the configuration, but are not.
const OTHER_VARIABLES: [&str; 8] = [
    CONFIG_VARIABLE,
    CONTAINER_VARIABLE,
    RESTATE_VARIABLE,
    "ABIDE_ADMIN_URL",
    "ABIDE_BIN",
    "ABIDE_CACERT",
    "ABIDE_INGRESS_URL",
    "ABIDE_TOKEN",
];

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Format {
    Pretty,
    Compact,
    Json,
}

impl Arguments {
    /// Loads the configuration from all sources.
    pub(crate) fn config(&self) -> Result<(Config, Vec<Warning>), Box<dyn Error>> {
        let file = self.config_file.as_deref();
        let (environment, ignored) = if self.restate_variables {
            adopt_restate_variables(file, environment())
        } else {
            (environment().collect(), Vec::new())
        };
        let machine = abide_config::Machine::detect();
        let (mut config, mut warnings) = Config::load_without_default_name(machine, file, environment)?;
        warnings.extend(ignored);
        self.apply(&mut config);
        if self.container {
            self.apply_container_defaults(&mut config)?;
        }
        if let Some(home) = std::env::home_dir() {
            config.expand_home(&home);
        }
        if config.node_name.is_empty() && self.node_name.is_none() {
            config.node_name = abide_node::name_from_data(&config.base_dir, &host_name())?;
        }
        config.validate()?;
        Ok((config, warnings))
    }

    fn apply(&self, config: &mut Config) {
        fn set<T: Clone>(field: &mut T, value: Option<&T>) {
            if let Some(value) = value {
                field.clone_from(value);
            }
        }
        if self.production {
            config.auto_provision = false;
        }
        set(&mut config.node_name, self.node_name.as_ref());
        set(&mut config.cluster_name, self.cluster_name.as_ref());
        set(&mut config.roles, self.roles.as_ref());
        set(&mut config.location, self.location.as_ref());
        set(&mut config.base_dir, self.base_dir.as_ref());
        config.bind_ip = self.bind_ip.or(config.bind_ip);
        set(&mut config.bind_port, self.bind_port.as_ref());
        if self.bind_address.is_some() {
            config.bind_address = self.bind_address;
        }
        if self.advertised_address.is_some() {
            config.advertised_address.clone_from(&self.advertised_address);
        }
        set(&mut config.auto_provision, self.auto_provision.as_ref());
        set(&mut config.default_num_partitions, self.default_num_partitions.as_ref());
        set(&mut config.default_replication, self.default_replication.as_ref());
        set(&mut config.metadata_client.addresses, self.metadata_addresses.as_ref());
        set(&mut config.log_filter, self.log_filter.as_ref());
        if let Some(format) = self.log_format {
            config.log_format = match format {
                Format::Pretty => LogFormat::Pretty,
                Format::Compact => LogFormat::Compact,
                Format::Json => LogFormat::Json,
            };
        }
        config.log_disable_ansi_codes |= self.log_disable_ansi_codes;
        set(&mut config.shutdown_timeout, self.shutdown_timeout.as_ref());
    }

    /// Variables in the image would override the user's file, so these are defaults instead.
    fn apply_container_defaults(&self, config: &mut Config) -> Result<(), DataElsewhere> {
        if self.base_dir.is_none() {
            let configured = Some(config.base_dir.clone()).filter(|folder| *folder != Config::default().base_dir);
            config.base_dir = volumes::base_dir(Path::new("/"), configured)?;
        }
        config.bind_ip.get_or_insert(Ipv6Addr::UNSPECIFIED.into());
        // The test harnesses of the SDKs register their services through a published port, and cannot set variables.
        let has_file = self.config_file.is_some() || std::env::var_os(RESTATE_FILE_VARIABLE).is_some();
        if !has_file && config.advertised_address.is_none() {
            config.trusted_networks.get_or_insert_with(|| vec![CONTAINER_HOST.to_owned()]);
        }
        Ok(())
    }
}

/// The environment without [`OTHER_VARIABLES`] and variables that are not UTF-8.
fn environment() -> impl Iterator<Item = (String, String)> {
    let all = std::env::vars_os();
    all.filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(name, _)| !OTHER_VARIABLES.contains(&name.as_str()))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    #[test]
    fn the_help_has_the_defaults_of_the_configuration() {
        let config = Config::default();
        let help = Arguments::command().render_help().to_string();
        for (option, default) in [
            ("--cluster-name", config.cluster_name),
            ("--base-dir", config.base_dir.display().to_string()),
            ("--bind-port", config.bind_port.to_string()),
            ("--auto-provision", config.auto_provision.to_string()),
            ("--default-num-partitions", config.default_num_partitions.to_string()),
            ("--log-filter", config.log_filter),
        ] {
            // The description follows on the next lines, until the next option.
            let text = help.split("\n      --").find_map(|text| {
                let text = format!("--{text}");
                text.starts_with(&format!("{option} ")).then_some(text)
            });
            let text = text.unwrap_or_default();
            assert!(text.contains(&format!("[default: {default}]")), "{option}: {text}");
        }
    }

    #[test]
    fn options_override_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("node.toml");
        std::fs::write(&file, "node-name = \"a\"\ncluster-name = \"c\"\nbind-port = 7001\n").unwrap();
        let file = file.to_str().unwrap();
        let arguments = Arguments::parse_from([
            "abide-server",
            "--config-file",
            file,
            "--node-name=b",
            "--roles=worker,log-server",
            "--auto-provision",
            "false",
            "--shutdown-timeout=10s",
        ]);
        let (config, _) = arguments.config().unwrap();
        assert_eq!((config.node_name.as_str(), config.cluster_name.as_str()), ("b", "c"));
        assert_eq!((config.bind_port, config.auto_provision), (7001, false));
        assert_eq!(config.roles, [Role::Worker, Role::LogServer]);
        assert_eq!(config.shutdown_timeout, Duration::from_secs(10));
    }

    #[test]
    fn a_node_without_a_name_continues_with_the_data_of_another_host_name() {
        let volume = tempfile::tempdir().unwrap();
        let former = volume.path().join("3f2a9c1e77b0");
        std::fs::create_dir(&former).unwrap();
        std::fs::write(former.join("node.json"), "{}").unwrap();
        let name_with = |options: &[&str]| {
            let command = ["abide-server", "--base-dir", volume.path().to_str().unwrap()];
            let arguments = Arguments::parse_from([&command, options].concat());
            arguments.config().unwrap().0.node_name
        };
        assert_eq!(name_with(&[]), "3f2a9c1e77b0");
        assert_eq!(name_with(&["--node-name", &host_name()]), host_name());
    }

    #[test]
    fn a_container_binds_all_addresses_and_trusts_its_host_only_without_a_configuration() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("node.toml");
        std::fs::write(&file, "bind-ip = \"127.0.0.1\"\n").unwrap();
        for (options, bound, is_trusted) in [
            (&[][..], "127.0.0.1", false),
            (&["--container"], "::", true),
            (&["--container", "--advertised-address=node1:5122"], "::", false),
            (&["--container", "--config-file", file.to_str().unwrap()], "127.0.0.1", false),
        ] {
            let (config, _) = Arguments::parse_from([&["abide-server"], options].concat()).config().unwrap();
            assert_eq!(config.admin_bind().ip().to_string(), bound, "{options:?}");
            assert_eq!(config.trusted_networks, is_trusted.then(|| vec![CONTAINER_HOST.to_owned()]), "{options:?}");
        }
    }

    #[test]
    fn an_unknown_role_is_rejected_with_a_list_of_roles() {
        let error = Arguments::try_parse_from(["abide-server", "--roles=cook"]).unwrap_err();
        assert!(error.to_string().contains("metadata-server"), "{error}");
    }
}
