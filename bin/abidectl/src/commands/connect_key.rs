//! `abidectl access token create --connect-key`: packs a token with what a runner has to know about the cluster.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;

use abide_access::{Action, Grant, Target};
use abide_dial_in::ConnectKey;
use abide_terminal::note;
use serde_json::json;

use crate::client::Node;
use crate::failure::Failure;
use crate::output::json_lines;

/// With it, the client of TypeScript leaves a silent node within 16 seconds. By default, that takes 160.
const PING_INTERVAL_MS: u32 = 3000;

/// A key without its token, which is created only if the key can work.
pub(super) async fn prepare(node: &Node, grants: &[Grant]) -> Result<ConnectKey, Failure> {
    let refused = |reason, hint| Failure::ConnectKey { reason, hint };
    if !grants.iter().any(|grant| grant.allows(Action::Serve, &Target::Anything)) {
        return Err(refused("no grant lets a runner connect", "add a grant such as 'runner on render-*'"));
    }
    let cluster = node.describe().await?;
    let nodes = || cluster.nodes.iter().filter_map(|node| node.status.as_ref());
    let addresses: BTreeSet<_> =
        nodes().map(|node| node.dial_in_address.clone()).filter(|address| !address.is_empty()).collect();
    if addresses.is_empty() {
        return Err(refused(
            "no running node accepts runners",
            "set `dial-in.bind-port` on the nodes, and restart them",
        ));
    }
    let signing_key = nodes().map(|node| node.dial_in_key.clone()).find(|key| !key.is_empty());
    let advice = "upgrade all nodes, then run `abidectl upgrade finalize`";
    Ok(ConnectKey {
        environment: format!("env_{:016x}", cluster.fingerprint),
        token: String::new(),
        signing_key: signing_key.ok_or_else(|| refused("the cluster does not support runners yet", advice))?,
        addresses: addresses.into_iter().collect(),
    })
}

pub(super) fn show(name: &str, key: &ConnectKey, json: bool) -> String {
    if !json {
        return key.encode() + "\n";
    }
    json_lines([json!({
        "name": name,
        "token": key.token,
        "connect_key": key.encode(),
        "environment_id": key.environment,
        "signing_public_key": key.signing_key,
        "tunnel_servers": key.addresses,
        "ping_interval_ms": PING_INTERVAL_MS,
    })])
}

/// Prints the settings of the clients that cannot read a key. The token must not reach the log of a
/// script that captures only the key.
pub(super) fn explain(key: &ConnectKey) {
    note!("set RESTATE_CONNECT_KEY to this key for `abide run --connect`");
    note!("the Python SDK reads it too, and finds the nodes in the SRV record tunnel.{}", key.domain());
    note!("the tunnel clients of the other SDKs need these settings:");
    note!("  tunnelServers: {:?}", key.addresses);
    note!("  environmentId: {:?}", key.environment);
    note!("  signingPublicKey: {:?}", key.signing_key);
    note!("  pingIntervalMs: {PING_INTERVAL_MS}");
    if std::io::stdout().is_terminal() {
        note!("  authToken: {:?}", key.token);
    } else {
        note!("  authToken: shown only on a terminal, and with `--json`");
    }
}
