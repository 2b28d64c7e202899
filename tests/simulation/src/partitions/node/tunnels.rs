//! Lets a node accept runners and use those of the others, as `abide-node` does. Start at [`Tunnels::new`].

use std::sync::Arc;
use std::time::Duration;

use abide_access::{AccessControl, Mode, Token, Tokens};
use abide_clock::sleep;
use abide_dial_in::{ConnectKey, Holder, Router, Signer};
use abide_node_status::state::Member;
use abide_rpc::Peer;
use tokio::io::AsyncReadExt as _;

use super::machine::Surroundings;
use crate::control::hosts::HostId;
use crate::control::node::node_name;

/// The token of all runners, and its hash. A random one would make each run differ.
const TOKEN: (&str, &str) = ("abide_simulated", "991068a2c0baf63a3e41e95879b503d28bb5de46db73299a37e9129978881688");
const SECRET: &[u8] = b"secret";
/// How long the attempts of a node that stops have to finish.
const DRAIN_TIME: Duration = Duration::from_millis(500);

/// The key with which a runner connects to any of these hosts.
pub(crate) fn connect_key(hosts: usize) -> ConnectKey {
    ConnectKey {
        environment: "env_1".to_owned(),
        token: TOKEN.0.to_owned(),
        signing_key: Signer::derived_from(SECRET).public_key().to_owned(),
        addresses: (0..hosts).map(|host| format!("{}:runners", node_name(host))).collect(),
    }
}

/// The router and the holder of one process.
pub(super) struct Tunnels(pub(super) Arc<Router>);

impl Tunnels {
    pub(super) fn new(host: HostId, member: &Member, surroundings: &Surroundings) -> Self {
        let holder = Holder::new(member.joined.node, 100);
        holder.enable(|| Signer::derived_from(SECRET));
        let router = Router::new(holder, surroundings.streams.dialer(host), member.joined.fingerprint);
        router.set_registered(surroundings.schema.handlers_of_runners(), Default::default());
        Self(router)
    }

    /// Serves runners and other nodes until the process ends.
    pub(super) async fn serve(&self, host: HostId, member: &Member, surroundings: &Surroundings) {
        let listen = |port| surroundings.streams.listen(host, format!("{}:{port}", node_name(host)));
        let (mut runners, mut peers, mut views) = (listen("runners"), listen("tunnels"), member.metadata.watch());
        let (access, (name, roles)) =
            (Arc::new(AccessControl::new(Mode::Off)), ("all".to_owned(), vec!["runner".to_owned()]));
        let token = Token { name, roles, sha256: TOKEN.1.to_owned(), created_at_ms: 0, expires_at_ms: None };
        access.set_tokens(&Tokens { tokens: vec![token] });
        views.mark_changed();
        loop {
            let (holder, access) = (Arc::clone(self.0.holder()), Arc::clone(&access));
            tokio::select! {
                biased;
                Ok(()) = views.changed() => {
                    let view = Arc::clone(&views.borrow_and_update());
                    let others = view.nodes.members().filter(|(node, _)| *node != member.joined.node);
                    self.0.set_peers(others.map(|(node, it)| (node, Peer { address: format!("{}:tunnels", it.name), generation: it.generation })));
                }
                Some(stream) = runners.recv() => drop(tokio::spawn(async move {
                    if let Ok(tunnel) = holder.accept(Box::new(stream), None, &access).await {
                        tunnel.serve().await;
                    }
                })),
                Some(mut stream) = peers.recv() => drop(tokio::spawn(async move {
                    if stream.read_exact(&mut abide_rpc::tunnels_preface(0)).await.is_ok() {
                        holder.serve_peer(Box::new(stream)).await;
                    }
                })),
                else => return,
            }
        }
    }

    pub(super) async fn drain(&self) {
        self.0.holder().drain();
        sleep(DRAIN_TIME).await;
    }
}
