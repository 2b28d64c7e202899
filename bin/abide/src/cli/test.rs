//! The options of `abide test`.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;

use super::path::mount_path;

/// Tests, and the services that they call.
#[derive(Debug, Args)]
pub(crate) struct Test {
    /// Start a service with this shell command, or use the one at this port or URL [default: `services` in
    /// abide-test.toml]
    #[arg(long = "service", value_name = "COMMAND")]
    pub(crate) services: Vec<String>,
    /// Find the handlers at this path, for each service that names no path itself [default: /]
    #[arg(long, default_value = "", hide_default_value = true, value_parser = mount_path)]
    pub(crate) path: String,
    /// Replay handlers at each wait, to find those that are not deterministic
    #[arg(long)]
    pub(crate) replay: bool,
    /// Lose the first result of each step, to find effects that are unsafe to repeat; implies `--replay`
    #[arg(long)]
    pub(crate) repeat_steps: bool,
    /// End sleeps, timeouts and delays after this time [default: 1s]
    #[arg(
        long,
        value_name = "DURATION",
        num_args = 0..=1,
        default_missing_value = "1s",
        value_parser = abide_input::duration::explained
    )]
    pub(crate) skip_sleeps: Option<Duration>,
    /// Show the output of the services while the tests run [default: only after a failure]
    #[arg(long)]
    pub(crate) logs: bool,
    /// Command that runs the tests
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
}
