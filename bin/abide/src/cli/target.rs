//! The options that name a server. Start at [`Target`].

use std::path::PathBuf;

use abide_input::text::shell_word;
use abide_local_cluster::{LocalCluster, LocalNode};
use clap::Args;

/// The heading of options that every command has.
pub(super) const GLOBAL: &str = "Global options";

/// The environment variable with the URL of the admin API.
pub(crate) const ADMIN_VARIABLE: &str = "ABIDE_ADMIN_URL";
/// The environment variable with the URL of the ingress.
pub(crate) const INGRESS_VARIABLE: &str = "ABIDE_INGRESS_URL";
/// The environment variable with the access token.
pub(crate) const TOKEN_VARIABLE: &str = "ABIDE_TOKEN";
/// The environment variable with the connect key. The Python SDK reads the same one.
pub(crate) const KEY_VARIABLE: &str = "RESTATE_CONNECT_KEY";
/// The environment variable with the path of the authority of the server's certificate.
pub(crate) const AUTHORITY_VARIABLE: &str = "ABIDE_CACERT";

/// The server to connect to.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = GLOBAL)]
pub(crate) struct Target {
    /// Connect to the admin API at this URL, or at the first of several that responds. A local cluster started by
    /// `cluster.sh` or `abide dev` replaces the default
    #[arg(
        long,
        value_name = "URL",
        env = ADMIN_VARIABLE,
        hide_env_values = true,
        default_value = "http://localhost:9070",
        global = true
    )]
    pub(crate) admin: String,
    /// Connect to the ingress at this URL, or at the first of several that responds
    #[arg(
        long,
        value_name = "URL",
        env = INGRESS_VARIABLE,
        hide_env_values = true,
        default_value = "http://localhost:8080",
        global = true
    )]
    pub(crate) ingress: String,
    /// Send this access token with each request
    #[arg(
        long,
        value_name = "TOKEN",
        env = TOKEN_VARIABLE,
        hide_env_values = true,
        global = true
    )]
    pub(crate) token: Option<String>,
    /// Trust the certificate authority in this PEM file [default: the authorities that this machine trusts]
    #[arg(
        long,
        value_name = "FILE",
        env = AUTHORITY_VARIABLE,
        hide_env_values = true,
        global = true
    )]
    pub(crate) cacert: Option<PathBuf>,
}

impl Target {
    /// The nodes of a cluster on this machine.
    pub(crate) fn of(cluster: &LocalCluster) -> Self {
        let list = |url: fn(&LocalNode) -> &str| Vec::from_iter(cluster.nodes.iter().map(url)).join(",");
        Self {
            admin: list(|node| &node.admin),
            ingress: list(|node| &node.ingress),
            token: cluster.token_file.as_ref().and_then(|file| abide_input::text::read(file).ok()),
            cacert: cluster.certificates.as_ref().map(|folder| folder.join("ca.pem")),
        }
    }

    /// Fills in what the user has not set from a cluster on this machine. An explicit URL decides which cluster that
    /// is, if any.
    pub(crate) fn use_local_cluster(&mut self, is_default: impl Fn(&str) -> bool) {
        let cluster = match (is_default("admin"), is_default("ingress")) {
            (true, true) => abide_local_cluster::find(9070),
            (true, false) => abide_local_cluster::find_at(&self.ingress),
            (false, true) => abide_local_cluster::find_at(&self.admin),
            // The other URL can be that of any server, which must not get the cluster's token.
            (false, false) => None,
        };
        let Some(found) = cluster.as_ref().map(Self::of) else {
            return;
        };
        let is_list = |urls: &str| urls.contains(',');
        if !is_list(&self.admin) && !is_list(&self.ingress) {
            self.token = self.token.take().or(found.token);
            self.cacert = self.cacert.take().or(found.cacert);
        }
        if is_default("admin") {
            self.admin = found.admin;
        }
        if is_default("ingress") {
            self.ingress = found.ingress;
        }
    }
}

/// The options of this command line that another one needs to reach the same server. A token is not repeated.
pub(crate) fn target_options(target: &Target) -> String {
    let authority = target.cacert.as_ref().map(|path| path.display().to_string());
    let mut options = String::new();
    for (option, value) in [("--admin", Some(&target.admin)), ("--cacert", authority.as_ref())] {
        let is_given = std::env::args_os().any(|argument| argument.to_string_lossy().starts_with(option));
        if let Some(value) = value.filter(|_| is_given) {
            options += &format!(" {option} {}", shell_word(value));
        }
    }
    options
}

/// The server from which a command reads.
#[derive(Debug, Args)]
pub(crate) struct OtherServer {
    /// Read from the admin API at this URL
    #[arg(long, value_name = "URL")]
    from: String,
    /// Send this access token to the source
    #[arg(long, value_name = "TOKEN", env = "ABIDE_FROM_TOKEN", hide_env_values = true)]
    from_token: Option<String>,
    /// Trust the certificate authority in this PEM file for the source [default: the authorities that this machine trusts]
    #[arg(long, value_name = "FILE")]
    from_cacert: Option<PathBuf>,
}

impl OtherServer {
    /// Its ingress is not known.
    pub(crate) fn target(&self) -> Target {
        Target {
            admin: self.from.clone(),
            ingress: self.from.clone(),
            token: self.from_token.clone(),
            cacert: self.from_cacert.clone(),
        }
    }
}
