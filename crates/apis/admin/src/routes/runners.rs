//! The processes that have connected to the cluster, as the nodes that hold their tunnels describe them.

use std::collections::BTreeSet;
use std::sync::Arc;

use abide_admin_types::runners::{Awaited, Name, Runner, Runners, State as RunnerState};
use abide_dial_in::{Report, TunnelReport, TunnelState};
use abide_types::{NodeId, Timestamp};
use axum::extract::State;
use axum::routing::get;
use utoipa::OpenApi;

use super::bodies::time_of;
use super::table::RouteTable;
use crate::authorize::Readable;
use crate::context::Context;
use crate::permission::{Policy, Subject};
use crate::request::Json;

/// The client of an SDK cannot lend the slot of such a handler, because its slots are streams of HTTP/2.
const DEADLOCK: &str = "all its streams have handlers that await a call and cannot suspend, which is a deadlock if their \
    callees wait here; raise its limit on streams, or use `abide run --connect`";

#[derive(OpenApi)]
#[openapi(paths(list))]
pub(super) struct Api;

pub(crate) fn router() -> RouteTable {
    RouteTable::default().route("/api/v1/runners", Policy::Operate(Subject::Listed), get(list))
}

/// List the runners, which are processes of services that have connected to the cluster
#[utoipa::path(
    get, path = "/api/v1/runners", operation_id = "list_runners", tag = "deployment",
    responses((status = 200, description = "The runners by their name.", body = Runners)),
)]
async fn list(State(context): State<Arc<Context>>, Readable(visible): Readable) -> Json<Runners> {
    let report = context.engine.runners().await;
    let schema = context.schema();
    let names = report.names.into_iter().filter_map(|(name, found)| {
        let deployment =
            schema.runners().iter().rfind(|(_, known)| **known == name).and_then(|(id, _)| schema.deployment(*id));
        let mut services = deployment.into_iter().flat_map(|deployment| deployment.services.keys());
        (!visible.is_limited() || services.any(|service| visible.covers_service(service))).then(|| Name {
            name,
            deployment: deployment.map(|deployment| deployment.id.to_string()),
            runners: found.tunnels.into_iter().map(runner).collect(),
            left_at: found.left_at.map(|at| time_of(Timestamp(at))),
        })
    });
    Json(Runners { names: names.collect(), complete: report.silent.is_empty() })
}

fn runner(tunnel: TunnelReport) -> Runner {
    let (state, problem) = match tunnel.state {
        TunnelState::Ready => (RunnerState::Ready, None),
        TunnelState::Starting => (RunnerState::Starting, None),
        TunnelState::Silent => (RunnerState::Silent, None),
        TunnelState::Draining => (RunnerState::Draining, None),
        TunnelState::Unusable(problem) => (RunnerState::Unusable, Some(problem)),
    };
    Runner {
        id: tunnel.runner,
        node: NodeId(tunnel.node).to_string(),
        address: tunnel.address,
        token: tunnel.token,
        connected_at: time_of(Timestamp(tunnel.connected_at)),
        state,
        problem,
        slots: tunnel.slots as u64,
        running: tunnel.running as u64,
    }
}

/// What an invocation that waits for the runners of `name` has to know about them.
pub(super) fn awaited(report: &Report, name: &str) -> Awaited {
    let found = report.names.get(name);
    let tunnels = || found.into_iter().flat_map(|runners| &runners.tunnels);
    // A program that computes can be too busy for pings, which does not matter while it has no free slot.
    let is_silent = |tunnel: &TunnelReport| tunnel.state == TunnelState::Silent;
    let is_ready = |tunnel: &&TunnelReport| {
        tunnel.state == TunnelState::Ready || is_silent(tunnel) && tunnel.slots <= tunnel.running
    };
    let is_deadlocked = |tunnel: &TunnelReport| tunnel.slots > 0 && tunnel.idle >= tunnel.slots;
    let deadlock = || tunnels().any(is_deadlocked).then(|| DEADLOCK.to_owned());
    let ready: BTreeSet<_> =
        tunnels().filter(|tunnel| is_ready(tunnel) && !is_deadlocked(tunnel)).map(|tunnel| &tunnel.runner).collect();
    let silence = || tunnels().any(is_silent).then(|| "it answers no pings".to_owned());
    Awaited {
        name: name.to_owned(),
        ready: ready.len(),
        left_at: found.and_then(|found| found.left_at).map(|at| time_of(Timestamp(at))),
        problem: tunnels().find_map(|tunnel| runner(tunnel.clone()).problem).or_else(silence).or_else(deadlock),
    }
}
