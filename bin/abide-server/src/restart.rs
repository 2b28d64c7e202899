//! Starts this program again in the same process. Start at [`restart`].

use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::{env, io};

/// Keeps the arguments, and adds `variables` to the environment. Returns only if it fails.
pub(crate) fn restart(variables: &[(&str, &str)]) -> io::Error {
    let mut again = match env::current_exe() {
        Ok(program) => Command::new(program),
        Err(error) => return error,
    };
    let mut arguments = env::args_os();
    if let Some(name) = arguments.next() {
        again.arg0(name);
    }
    abide_supervisor::output::flush();
    again.args(arguments).envs(variables.iter().copied()).exec()
}
