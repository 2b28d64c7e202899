//! The signals that a node handles.

use std::io::{self, IsTerminal as _};

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Receives signals in place of their default action.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    dump: Signal,
    hangup: Signal,
    /// Whether the node was started in a terminal. Closing the terminal also sends SIGHUP, and must stop the node.
    had_terminal: bool,
}

/// The action that a signal requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SignalAction {
    /// Hand over partitions and stop. Holds the signal's name.
    Stop(&'static str),
    /// Print the effective configuration.
    DumpConfig,
    /// Read the configuration again.
    Reload,
}

impl Signals {
    /// Installs the handlers. Before this call each signal would end the process.
    pub(crate) fn listen() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            dump: signal(SignalKind::user_defined1())?,
            hangup: signal(SignalKind::hangup())?,
            had_terminal: has_terminal(),
        })
    }

    pub(crate) async fn next(&mut self) -> SignalAction {
        tokio::select! {
            _ = self.terminate.recv() => SignalAction::Stop("SIGTERM"),
            _ = self.interrupt.recv() => SignalAction::Stop("SIGINT"),
            _ = self.dump.recv() => SignalAction::DumpConfig,
            _ = self.hangup.recv() => {
                let is_closed = self.had_terminal && !has_terminal();
                if is_closed { SignalAction::Stop("SIGHUP") } else { SignalAction::Reload }
            }
        }
    }
}

/// A closed terminal no longer counts as one. `nohup` detaches all three streams.
fn has_terminal() -> bool {
    io::stdin().is_terminal() || io::stdout().is_terminal() || io::stderr().is_terminal()
}
