//! The signals that end this program. Start at [`Signals`].

use std::task::Poll;

use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};

use crate::failure::Failure;

/// Receives signals, which then no longer end this program by themselves.
pub(crate) struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    /// Listens for Ctrl-C, `kill`, and a closed terminal.
    pub(crate) fn new() -> Result<Self, Failure> {
        let mut signals = vec![Signal::INT, Signal::TERM];
        if !ignores_hangup() {
            signals.push(Signal::HUP);
        }
        let listen = |signal: &Signal| {
            let stream = unix::signal(SignalKind::from_raw(signal.as_raw()));
            Ok((*signal, stream.map_err(Failure::cannot("listen for signals"))?))
        };
        let streams: Result<_, Failure> = signals.iter().map(listen).collect();
        streams.map(Self)
    }

    pub(crate) async fn next(&mut self) -> Signal {
        std::future::poll_fn(|context| {
            let mut streams = self.0.iter_mut();
            let received = streams.find_map(|(signal, stream)| stream.poll_recv(context).is_ready().then_some(*signal));
            received.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// Whether this program runs under `nohup`. Only unsafe code could ask the system, but a shell inherits the setting.
fn ignores_hangup() -> bool {
    let survived = std::process::Command::new("/bin/sh").args(["-c", "kill -s HUP $$"]).status();
    survived.is_ok_and(|status| status.success())
}
