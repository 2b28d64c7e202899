//! Asks whether the code on which an invocation would continue takes its steps. Start at [`Planner::replay`].

use std::sync::atomic::{AtomicBool, Ordering};

use abide_partition_client::Stored;
use abide_partition_client::api::DeploymentChoice;
use abide_service_protocol::replay::{Difference, NO_REPLAY, Recording, Verdict};
use abide_service_protocol::{MessageType, Notification, RawEntry};
use abide_types::{DeploymentId, HandlerKind, InvocationId};
use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::planner::Planner;
use crate::inspect::{Detail, inspect};

/// Reads a journal when it is awaited, or says why it cannot. A [`Replayer`] can thus limit the journals in memory.
pub type UnreadRecording<'a> = BoxFuture<'a, Result<ReadRecording, String>>;

/// A journal for a replay.
pub struct ReadRecording {
    /// What is sent.
    pub recording: Recording,
    /// See [`Inspected::may_await_signal`](crate::inspect::Inspected::may_await_signal).
    pub may_await_signal: bool,
}

/// Sends journals to deployments.
pub trait Replayer: Sync {
    /// `None` if the deployment has an SDK with which replays are not tested.
    fn replay<'a>(
        &'a self,
        stored: &'a Stored,
        at: DeploymentId,
        recording: UnreadRecording<'a>,
    ) -> BoxFuture<'a, Option<Verdict>>;
}

/// What a replay has shown.
#[derive(Debug, Default, PartialEq, Eq)]
pub enum Replay {
    /// There was nothing to check, or the plan is only for a list.
    #[default]
    Skipped,
    /// Replays are not tested with the deployment's SDK.
    Untested,
    /// The replay could not run, for this reason.
    Impossible(String),
    /// The handler has begun to execute steps.
    Escaped,
    /// The handler has repeated all commands, including its output if it has one.
    Same,
    /// The handler has repeated the commands before this one.
    Differs(Difference),
}

impl Planner<'_> {
    /// The deployment on which an invocation would continue.
    pub fn destination(&self, Stored { info, .. }: &Stored) -> Option<DeploymentId> {
        match (self.terms.deployment, info.deployment) {
            (DeploymentChoice::Deployment(id), _) | (DeploymentChoice::Keep, Some(id)) => Some(id),
            _ => Some(self.terms.schema.resolve_retained(&info.target.service, &info.target.handler).ok()?.deployment),
        }
    }

    /// Replays a whole journal at its [destination](Self::destination).
    pub async fn replay(&self, replayer: &dyn Replayer, stored: &Stored) -> Replay {
        self.replay_changed(replayer, stored, |_| {}).await
    }

    /// Also returns the first command that differs only under the ID of a restart, which has no idempotency key.
    ///
    /// That takes a second replay, so it is done only for a journal with a command that contains the ID or the key.
    pub(super) async fn replay_for_restart(
        &self,
        replayer: &dyn Replayer,
        stored: &Stored,
    ) -> (Replay, Option<Difference>) {
        let names_itself = AtomicBool::new(false);
        let inspect = |recording: &mut Recording| names_itself.store(has_own_name(recording), Ordering::Relaxed);
        let replay = self.replay_changed(replayer, stored, inspect).await;
        let keeps_id = stored.info.target.handler_kind == HandlerKind::Workflow;
        if keeps_id || !names_itself.into_inner() {
            return (replay, None);
        }
        let rename = |recording: &mut Recording| {
            recording.id = InvocationId::new(recording.id.partition_key(), recording.id.uuid().map(|byte| !byte));
            recording.idempotency_key = None;
        };
        match self.replay_changed(replayer, stored, rename).await {
            Replay::Differs(difference) => (replay, Some(difference)),
            _ => (replay, None),
        }
    }

    /// Whether the handler takes all its steps even if the failed ones have no result yet.
    pub(super) async fn ignores_failures(&self, replayer: &dyn Replayer, stored: &Stored) -> bool {
        let is_kept = |entry: &RawEntry| {
            let is_failure = entry.is_notification()
                && Notification::decode(entry).is_ok_and(|notification| notification.is_failure());
            !is_failure && entry.ty != MessageType::Output.code()
        };
        self.replay_changed(replayer, stored, |recording| recording.journal.retain(is_kept)).await == Replay::Same
    }

    async fn replay_changed(
        &self,
        replayer: &dyn Replayer,
        stored: &Stored,
        change: impl FnOnce(&mut Recording) + Send,
    ) -> Replay {
        let Some(at) = self.destination(stored) else {
            return Replay::Impossible("no deployment has the handler".to_owned());
        };
        let recording = async {
            let inspected = inspect(self.client, stored.info.id, Detail::Entries).await;
            let inspected = inspected.map_err(|error| error.to_string())?.ok_or("it is no longer stored")?;
            let mut recording = inspected.recording().map_err(|error| error.to_string())?;
            change(&mut recording);
            Ok(ReadRecording { recording, may_await_signal: inspected.may_await_signal() })
        };
        match replayer.replay(stored, at, recording.boxed()).await {
            None => Replay::Untested,
            Some(Verdict::Compatible | Verdict::FailsAfterwards(..)) => Replay::Same,
            Some(Verdict::Incompatible(difference) | Verdict::OtherResult(difference)) => Replay::Differs(difference),
            Some(Verdict::Unchecked) => Replay::Impossible(NO_REPLAY.to_owned()),
            Some(Verdict::Unknown(reason)) => Replay::Impossible(reason),
            Some(Verdict::Escaped(_)) => Replay::Escaped,
        }
    }
}

/// Whether a command after the input contains the invocation's ID or its idempotency key.
fn has_own_name(recording: &Recording) -> bool {
    let id = recording.id.to_string();
    let names = [Some(&id), recording.idempotency_key.as_ref()];
    let commands = recording.journal.iter().skip(1).filter(|entry| !entry.is_notification());
    let mut texts = commands.map(|command| String::from_utf8_lossy(&command.payload));
    texts.any(|text| names.iter().flatten().any(|name| text.contains(*name)))
}
