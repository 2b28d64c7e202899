//! The signals that end this program. Start at [`Signals`].

use std::task::Poll;

use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};

use crate::failure::Failure;

/// Ctrl-C, `kill`, and a closed terminal.
pub(crate) const ENDING: [Signal; 3] = [Signal::INT, Signal::TERM, Signal::HUP];

/// Receives signals, which then no longer end this program by themselves.
pub(crate) struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    pub(crate) fn new(signals: &[Signal]) -> Result<Self, Failure> {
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
