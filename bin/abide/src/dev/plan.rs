//! Decides which services `abide dev` registers, and which of them it starts. Start at [`Plan::of`].

use std::net::{Ipv4Addr, TcpListener};

use abide_terminal::note;

use super::command::UserCommand;
use super::ports;
use crate::cli::Dev;
use crate::failure::Failure;
use crate::local::endpoint::Endpoint;
use crate::local::process::PORT_VARIABLE;
use crate::local::project::{Source, listed_services};

/// The port of the first service, unless the command line or the environment has one.
const DEFAULT_PORT: u16 = 9080;

/// The services of one session.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) services: Vec<Endpoint>,
    pub(super) commands: Vec<UserCommand>,
}

impl Plan {
    /// Follows the command line, or else the list of the project. Fails if a port is in use.
    pub(super) async fn of(options: &Dev) -> Result<Self, Failure> {
        let port = std::env::var(PORT_VARIABLE).ok().and_then(|port| port.parse().ok());
        let port = port.unwrap_or(DEFAULT_PORT);
        let first = Endpoint::parse(options.services.first().unwrap_or(&port.to_string()))?.below(&options.path);
        ports::check(options, (!options.command.is_empty()).then_some(&first)).await?;
        if options.services.is_empty() && options.command.is_empty() {
            let listed = listed_services(&options.path)?;
            if !listed.is_empty() {
                if first.connect().await.is_some() {
                    note!(
                        "port {port} is in use, so the services get other ports; to register the one there instead, \
                         run `abide dev {port}`"
                    );
                }
                return Self::of_list(listed, port, options);
            }
        }
        let mut plan = Self::default();
        if !options.command.is_empty() {
            let words: Vec<_> = options.command.iter().map(|word| word.to_string_lossy()).collect();
            plan.commands.push(UserCommand::new(options.command.clone(), words.join(" "), first.clone(), options));
        }
        plan.services.push(if options.command.is_empty() { first } else { first.started_here() });
        for other in options.services.iter().skip(1) {
            plan.services.push(Endpoint::parse(other)?.below(&options.path));
        }
        Ok(plan)
    }

    /// The commands get the free ports from `first_port` on.
    fn of_list(listed: Vec<Source>, first_port: u16, options: &Dev) -> Result<Self, Failure> {
        let of_running = |source: &Source| match source {
            Source::Running(endpoint) => endpoint.local_port(),
            Source::Command { .. } => None,
        };
        let of_nodes = [options.ingress_port, options.admin_port, options.node_port]
            .map(|port| port..port.saturating_add(options.nodes));
        let reserved: Vec<u16> = listed.iter().filter_map(of_running).chain(of_nodes.into_iter().flatten()).collect();
        let mut free = (first_port..u16::MAX)
            .filter(|port| !reserved.contains(port) && TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok());
        let mut plan = Self::default();
        for source in listed {
            plan.services.push(match source {
                Source::Running(endpoint) => endpoint,
                Source::Command { text, path } => {
                    let endpoint = Endpoint::parse(&free.next().unwrap_or(first_port).to_string())?.below(&path);
                    let words = ["sh", "-c", &text].map(Into::into).into();
                    plan.commands.push(UserCommand::new(words, text, endpoint.clone(), options));
                    endpoint.started_here()
                }
            });
        }
        Ok(plan)
    }
}
