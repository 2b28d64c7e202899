//! The port at which a simulated node accepts runners. Start at [`serve`].

use std::sync::Arc;
use std::time::Duration;

use abide_access::{AccessControl, Mode, Token, Tokens};
use abide_clock::sleep;
use abide_dial_in::{ConnectKey, Holder, Signer};
use abide_metadata::{View, keys};

use super::machine::Surroundings;
use crate::control::hosts::HostId;
use crate::control::node::node_name;

/// The token of all runners, and its hash. A random one would make each run differ.
const TOKEN: (&str, &str) = ("abide_simulated", "991068a2c0baf63a3e41e95879b503d28bb5de46db73299a37e9129978881688");
/// How long the attempts of a node that stops have to finish.
const DRAIN_TIME: Duration = Duration::from_millis(500);

/// The key with which a runner connects to any of these hosts.
pub(crate) fn connect_key(view: &View, hosts: usize) -> ConnectKey {
    let secret = view.raw(keys::HEADER_KEY).expect("the first node has created it");
    ConnectKey {
        environment: "env_1".to_owned(),
        token: TOKEN.0.to_owned(),
        signing_key: Signer::derived_from(&secret.value).public_key().to_owned(),
        addresses: (0..hosts).map(|host| format!("{}:runners", node_name(host))).collect(),
    }
}

/// Accepts runners until the process ends.
pub(super) async fn serve(holder: &Arc<Holder>, host: HostId, surroundings: &Surroundings) {
    let mut runners = surroundings.streams.listen(host, format!("{}:runners", node_name(host)));
    let token = Token {
        name: "all".to_owned(),
        roles: vec!["runner".to_owned()],
        sha256: TOKEN.1.to_owned(),
        created_at_ms: 0,
        expires_at_ms: None,
    };
    let access = Arc::new(AccessControl::new(Mode::Off));
    access.set_tokens(&Tokens { tokens: vec![token] });
    while let Some(stream) = runners.recv().await {
        let holder = Arc::clone(holder);
        let access = Arc::clone(&access);
        tokio::spawn(async move {
            if let Ok(tunnel) = holder.accept(Box::new(stream), None, &access).await {
                tunnel.serve().await;
            }
        });
    }
}

/// Sends the runners to other nodes, and gives their attempts time to finish.
pub(super) async fn drain(holder: &Holder) {
    holder.drain();
    sleep(DRAIN_TIME).await;
}
