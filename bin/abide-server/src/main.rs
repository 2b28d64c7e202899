//! `abide-server`, the program that runs one node of a cluster.
//!
//! It loads the configuration, starts logging and runs [`abide_node::Node`]. Start at [`main`].

#[cfg(target_os = "linux")]
mod allocators;
mod arguments;
mod logging;
mod restart;
mod volumes;

use std::error::Error;
use std::process::ExitCode;

use abide_config::Config;
use abide_node::{LoadConfig, LogFilter, NodeError};
use abide_supervisor::output::{self, Stream};
use abide_types::error_chain;
use clap::Parser as _;
use rustix::fs::Mode;
use rustix::process::umask;

use crate::arguments::Arguments;

/// Not for RocksDB: mimalloc reads the clock, and as a replacement of `malloc` it can hang under libfaketime.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Exit code of a node that failed.
const FAILED: u8 = 1;
/// Exit code for invalid arguments or an invalid configuration.
const MISUSED: u8 = 2;

fn main() -> ExitCode {
    hide_new_files_from_others();
    let arguments = Arguments::try_parse().unwrap_or_else(|error| abide_terminal::exit_with(&error));
    let (mut config, warnings) = match arguments.config() {
        Ok(loaded) => loaded,
        Err(error) => {
            complain(&*error);
            return ExitCode::from(MISUSED);
        }
    };
    if arguments.dump_config {
        for warning in warnings {
            eprintln!("warning: {warning}");
        }
        print!("{}", config.to_toml());
        return ExitCode::SUCCESS;
    }
    let log_filter = match logging::start(&config) {
        Ok(log_filter) => log_filter,
        Err(error) => {
            warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
            complain(&*error);
            return ExitCode::from(MISUSED);
        }
    };
    #[cfg(target_os = "linux")]
    allocators::fit(&config, arguments.config_file.as_deref());
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    logging::override_filter(&mut config);
    let load = move || {
        let (mut config, warnings) = arguments.config().map_err(|error| error_chain(&*error))?;
        warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        logging::override_filter(&mut config);
        Ok(config)
    };
    let code = match run(config, Box::new(load), log_filter) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // Report the error once: in the log or, if the log filter hides errors, on stderr.
            if tracing::enabled!(tracing::Level::ERROR) {
                tracing::error!("{}", error_chain(&*error));
            } else {
                complain(&*error);
            }
            ExitCode::from(FAILED)
        }
    };
    output::flush();
    code
}

/// Denies other users each file and folder that this process creates, including those of libraries such as RocksDB.
/// The inherited mask still decides about the group, through which nodes can share a folder of backups.
fn hide_new_files_from_others() {
    // The mask can be read only by replacing it.
    let inherited = umask(Mode::RWXO);
    umask(inherited | Mode::RWXO);
}

fn run(config: Config, load: LoadConfig, log_filter: LogFilter) -> Result<(), Box<dyn Error>> {
    // HTTP clients need a default provider. The call fails only if there already is one.
    #[allow(deprecated, reason = "the post-quantum provider needs another C library")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(abide_node::sizing(&config).worker_threads)
        .enable_all()
        .build()?;
    let reason = runtime.block_on(abide_node::Node::run(config, load, log_filter, abide_version::COMMIT));
    // Do not wait for blocked threads. The node has already finished its work.
    runtime.shutdown_background();
    if let Err(error @ NodeError::Outdated(_)) = &reason {
        tracing::warn!("{error}");
        // Not every node has a service manager.
        return Err(restart::restart(&[]).into());
    }
    let reason = reason?;
    tracing::info!(%reason, "node stopped");
    Ok(())
}

fn complain(error: &dyn Error) {
    Stream::Stderr.print(format!("error: {}\n", error_chain(error)));
}
