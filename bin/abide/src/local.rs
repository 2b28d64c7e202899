//! Processes on this machine, for `abide dev`, `abide test`, `abide run` and the check of a build.
//!
//! [`cluster`] starts nodes, and [`process`] the commands of the user. [`sockets`] finds out where a service listens,
//! [`endpoint`] registers it, and [`signals`] tells when to stop.

pub(crate) mod cluster;
pub(crate) mod endpoint;
pub(crate) mod log;
pub(crate) mod process;
pub(crate) mod project;
pub(crate) mod signals;
pub(crate) mod sockets;
