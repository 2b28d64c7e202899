//! Sends one journal of a handler alone, before any others. Start at [`FirstReplays::run`].
//!
//! A handler that does not replay, and does not declare that, executes a step when it gets a journal. Only the attempt
//! shows this, so a node risks it once for each revision of a handler.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_schema::{ResolvedHandler, Schema};
use abide_service_protocol::replay::Verdict;
use abide_types::DeploymentId;
use tokio::sync::Mutex;

/// The deployment, the revision, and the names of the service and the handler.
type Revision = (DeploymentId, u32, String, String);

/// What the first replay of a handler has shown.
#[derive(Clone, Copy, Default)]
enum Shown {
    #[default]
    Nothing,
    Replays,
    /// See [`Verdict::Escaped`].
    Escapes(&'static str),
}

#[derive(Default)]
pub(crate) struct FirstReplays(Mutex<BTreeMap<Revision, Arc<Mutex<Shown>>>>);

impl FirstReplays {
    /// Awaits `replay`, unless the handler has executed a step in an earlier one.
    pub(crate) async fn run(
        &self,
        schema: &Schema,
        of: &ResolvedHandler,
        replay: impl Future<Output = Verdict>,
    ) -> Verdict {
        let known = {
            let mut all = self.0.lock().await;
            all.retain(|(deployment, ..), _| schema.deployment(*deployment).is_some());
            Arc::clone(all.entry((of.deployment, of.revision, of.service.clone(), of.handler.clone())).or_default())
        };
        let mut shown = known.lock().await;
        match *shown {
            Shown::Escapes(message) => Verdict::Escaped(message),
            Shown::Replays => {
                drop(shown);
                let verdict = replay.await;
                if let Verdict::Escaped(message) = verdict {
                    *known.lock().await = Shown::Escapes(message);
                }
                verdict
            }
            Shown::Nothing => {
                let verdict = replay.await;
                *shown = match verdict {
                    Verdict::Escaped(message) => Shown::Escapes(message),
                    Verdict::Unchecked | Verdict::Unknown(_) | Verdict::FailsAfterwards(..) => Shown::Nothing,
                    Verdict::Compatible | Verdict::OtherResult(_) | Verdict::Incompatible(_) => Shown::Replays,
                };
                verdict
            }
        }
    }
}
