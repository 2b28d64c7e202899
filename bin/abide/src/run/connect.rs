//! `abide run --connect`: runs a service, and passes it the attempts that arrive over a tunnel. Start at [`run`].

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use abide_dial_in::{ConnectKey, Event, Runner, RunnerOptions};
use abide_rpc::Tcp;
use abide_terminal::note;
use futures::future::OptionFuture;
use rustix::process::Signal;

use super::dialer::NodeDialer;
use super::ports::{INTERVAL, accepts, detected_port};
use crate::cli::{KEY_VARIABLE, Run, Target};
use crate::failure::Failure;
use crate::local::process::{EXIT_TIMEOUT, Process, command};
use crate::local::signals::Signals;

/// How long the service may start before the user learns what this program waits for.
const REMIND_AFTER: Duration = Duration::from_secs(10);

/// Runs until the service exits, or the cluster rejects the runner. Returns the exit code of the service.
pub(super) async fn run(name: &str, options: &Run, target: &Target) -> Result<u8, Failure> {
    let key = key(name)?;
    let cluster = NodeDialer::new(&key.addresses, target.cacert.as_deref())?;
    let mut signals = Signals::new()?;
    // In a group of its own, Ctrl-C does not stop the service before its attempts have ended.
    let mut service =
        Process::in_own_group(command(&options.command).env_remove(KEY_VARIABLE).stdin(std::process::Stdio::null()))?;
    let mut runner = None;
    let process = service.id();
    let serving = async {
        let mut listening = std::pin::pin!(listening(options.port, process));
        let address = match tokio::time::timeout(REMIND_AFTER, &mut listening).await {
            Ok(address) => address?,
            Err(_) => {
                let port = options.port.map_or("a port".to_owned(), |port| format!("port {port}"));
                note!("waiting for the service to listen on {port} of localhost");
                listening.await?
            }
        };
        note!("passing attempts to {address}");
        let runner = runner.insert(Runner::new(RunnerOptions {
            key,
            name: name.to_owned(),
            id: runner_id(),
            slots: options.slots,
            cluster: Arc::new(cluster),
            program: Arc::new(Tcp::default()),
            address: address.to_string(),
            path: options.path.clone().unwrap_or_default(),
        }));
        let reason = runner.run(reporter(name)).await;
        Err::<Signal, _>(Failure::Negative {
            message: format!("the cluster rejects this runner: {reason}"),
            hint: Some(key_advice(name)),
        })
    };
    let ended = tokio::select! {
        failed = serving => failed,
        signal = signals.next() => Ok(signal),
        // The service can have left processes behind.
        _ = service.exited() => Ok(Signal::TERM),
    };
    if let Some(runner) = &runner
        && ended.is_ok()
        && !service.has_exited()
    {
        note!("waiting for the running attempts; send the signal again to stop now");
        tokio::select! {
            () = runner.drain() => {}
            Some(()) = OptionFuture::from(options.drain_timeout.map(tokio::time::sleep)) => {}
            _ = signals.next() => {}
            _ = service.exited() => {}
        }
    }
    let signal = ended.as_ref().map_or(Signal::TERM, |signal| *signal);
    service.stop_or_kill(signal, EXIT_TIMEOUT, &mut signals).await;
    ended?;
    service.exited().await
}

fn key_advice(name: &str) -> String {
    let command = r#"`abidectl access token create TOKEN-NAME --grant "runner on NAME" --connect-key`"#;
    format!("set {KEY_VARIABLE} to the key that {} prints", command.replace("on NAME", &format!("on {name}")))
}

fn key(name: &str) -> Result<ConnectKey, Failure> {
    let unusable = |message: String| Failure::Usage { message, hint: key_advice(name) };
    let text = std::env::var(KEY_VARIABLE).ok().filter(|text| !text.trim().is_empty());
    let text = text.ok_or_else(|| unusable("the connect key is missing".to_owned()))?;
    text.parse::<ConnectKey>().map_err(|error| unusable(error.to_string()))
}

/// Waits until the service accepts connections on this machine, and returns where.
async fn listening(port: Option<u16>, process: u32) -> Result<SocketAddr, Failure> {
    let port = match port {
        Some(port) => port,
        None => detected_port(process).await?,
    };
    loop {
        for ip in [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()] {
            if accepts(ip, port).await {
                return Ok(SocketAddr::new(ip, port));
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// The name of this machine with a random suffix, because containers can share both their name and their process ID.
fn runner_id() -> String {
    let system = rustix::system::uname();
    let host = system.nodename().to_string_lossy().replace(|character: char| !character.is_ascii_graphic(), "-");
    format!("{host}-{:06x}", rand::random::<u32>() >> 8)
}

/// Prints each change of the tunnel. A failure that repeats is printed once.
fn reporter(name: &str) -> impl FnMut(Event<'_>) {
    let mut failures = BTreeMap::new();
    move |event| match event {
        Event::Connected(address) => {
            failures.clear();
            note!("connected to {address} as a runner of connect://{name}");
        }
        Event::Disconnected(address, reason) => {
            if failures.insert(address.to_owned(), reason.clone()).as_ref() != Some(&reason) {
                note!("no tunnel to {address}: {reason}; trying again");
            }
        }
    }
}
