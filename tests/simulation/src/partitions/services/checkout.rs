//! The handler that [`crate::partitions::deploys`] changes. Each code version inserts a step. Start at [`run`].

use std::time::Duration;

use abide_types::CodeVersion;
use bytes::Bytes;
use restate_sdk_shared_core::{Header, Target};

use super::context::{Context, Stop, decode, encode};
use super::handlers::target;
use crate::partitions::program::Token;

/// The token of a step has its version from this bit on, above the token of its call.
const STEP_SHIFT: u32 = 20;

/// Runs in a random process, and returns the version that it has seen.
pub(super) async fn run(context: &mut Context, token: Token) -> Result<Bytes, Stop> {
    let known = *context.random.pick(&context.ledger.processes()).expect("the scenario has started processes");
    let version = version(&context.input.headers);
    if version > known {
        return Err(Stop::Retry);
    }
    // Before its first entry, only the attempt knows the version. A registration and a fault can both fit in here.
    if context.ledger.executions(step_of(token, version)) == 0 {
        let silence = Duration::from_millis(context.random.one_of([0, 400, 1500]));
        context.work(silence).await?;
    }

    let recorded = decode(&context.remember("version", encode(version)).await?);
    if recorded != version {
        let id = &context.input.invocation_id;
        context.ledger.fail(format!("{id} has seen two versions in one journal: {recorded} and {version}"));
        return Err(Stop::Retry);
    }
    for inserted_by in (1..=version).rev() {
        context.run(step_of(token, inserted_by), 0).await?;
    }
    let nap = context.sleep(Duration::from_secs((token % 4).into()))?;
    context.wait(nap).await?;

    // The SDK compares the headers of a call at each replay.
    let forwarding = Target { headers: std::mem::take(&mut context.input.headers), ..target("Echo", "run") };
    context.call(forwarding, encode(token)).await?;
    context.run(token, 1).await?;
    Ok(encode(version))
}

/// The token of the step that a version has inserted.
fn step_of(call: Token, version: u32) -> Token {
    call | (version << STEP_SHIFT)
}

fn version(headers: &[Header]) -> u32 {
    let header = headers.iter().find(|header| header.key == CodeVersion::HEADER);
    header.map_or(1, |header| header.value.parse().expect("a version is a number"))
}
