//! Sends one journal of a handler alone, before any others. Start at [`FirstReplay::run`].
//!
//! A handler that does not replay, and does not declare that, executes a step when it gets a journal. Only the attempt
//! shows this, so a check risks it once.

use abide_service_protocol::replay::Verdict;
use tokio::sync::Mutex;

/// Guards the replays of one handler.
#[derive(Default)]
pub struct FirstReplay(Mutex<Shown>);

/// What the replays of a handler have shown.
#[derive(Clone, Copy, Default)]
enum Shown {
    #[default]
    Nothing,
    Replays,
    /// See [`Verdict::Escaped`].
    Escapes(&'static str),
}

impl FirstReplay {
    /// Awaits `replay`, unless the handler has executed a step in an earlier one.
    pub async fn run(&self, replay: impl Future<Output = Verdict>) -> Verdict {
        let mut shown = self.0.lock().await;
        match *shown {
            Shown::Escapes(message) => Verdict::Escaped(message),
            Shown::Replays => {
                drop(shown);
                let verdict = replay.await;
                if let Verdict::Escaped(message) = verdict {
                    *self.0.lock().await = Shown::Escapes(message);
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
