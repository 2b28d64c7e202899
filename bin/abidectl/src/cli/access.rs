//! Commands for certificates.

use std::path::PathBuf;

use abide_access::Grant;
use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub(crate) enum Access {
    /// Create certificates for TLS
    #[command(subcommand)]
    Ca(Ca),
    /// Create and revoke tokens of clients and operators
    #[command(subcommand)]
    Token(Token),
    /// Print the public part of a key that signs requests to services
    PublicKey {
        /// File with the private key
        file: std::path::PathBuf,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Token {
    /// Create a token, which is shown only once
    Create {
        /// Unique name of the token
        name: String,
        /// Permissions of the token, separated by commas: `<role> [on <service>[/<handler>]] [in <scope>]`. The roles
        /// are caller, viewer, developer, operator and admin. A runner needs `runner on <name>`, or `runner on <prefix>*`.
        #[arg(long = "grant", value_name = "GRANTS", value_delimiter = ',', required = true)]
        grants: Vec<Grant>,
        /// Number of days until the token expires [default: never]
        #[arg(long, value_name = "DAYS", value_parser = super::arguments::days)]
        days: Option<u16>,
        /// Print a connect key for runners, which contains the token and the addresses of the cluster
        #[arg(long)]
        connect_key: bool,
    },
    /// List tokens
    List,
    /// Remove the tokens that have expired, and list them
    Prune,
    /// Revoke a token
    Revoke {
        /// Name of the token
        name: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Ca {
    /// Create a certificate authority and a certificate for operators
    Init {
        /// Name of the cluster, as in the option `cluster-name` of its nodes
        #[arg(long, value_name = "NAME", default_value = "localcluster")]
        cluster_name: String,
        /// Names of nodes, separated by commas. Also create their certificates, for clients that use
        /// these names or localhost
        #[arg(long, value_name = "NODES", value_delimiter = ',')]
        nodes: Vec<String>,
        /// Keep an existing authority, and only renew the certificates of the nodes
        #[arg(long)]
        if_needed: bool,
        /// Also copy the files that the nodes need to this folder. These do not include the key of the authority
        #[arg(long, value_name = "DIR")]
        nodes_dir: Option<PathBuf>,
        #[command(flatten)]
        folder: Folder,
    },
    /// Create or renew the certificate of a node
    Issue {
        /// Name of the node
        node: String,
        /// Host names and IP addresses of the node for clients, separated by commas
        #[arg(long, value_name = "HOSTS", value_delimiter = ',', default_value = "localhost")]
        host: Vec<String>,
        /// Number of days until the certificate expires
        #[arg(long, value_name = "DAYS", default_value_t = 365, value_parser = super::arguments::days)]
        days: u16,
        /// Let all nodes use the certificate, such as the pods of a StatefulSet. NODE then only names the files
        #[arg(long)]
        shared: bool,
        #[command(flatten)]
        folder: Folder,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Folder {
    /// Folder for the certificates and keys
    #[arg(long = "dir", value_name = "DIR", default_value = "certificates")]
    pub(crate) path: PathBuf,
}
