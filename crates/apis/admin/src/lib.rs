//! The admin HTTP API: registers deployments, shows services and operates on invocations.
//!
//! `server` merges the routes of all resources (`routes/`, one file per resource) and serves them. Handlers share a
//! `context`: they call the cluster through `engine`, follow invocations through `watches`, change documents through
//! `document_change`, and call the rest of the node through [`abide_admin_ports`]. `authorize` checks tokens, and
//! `browser` keeps other websites out. `unknown_names` refuses a change that would be obeyed only in part. `error` maps
//! every error to a status and a body. Start at [`Admin::router`].
//!
//! `docs/reference/admin-api.md` describes the interface.

mod authorize;
mod browser;
mod context;
mod document_change;
mod engine;
mod error;
mod error_codes;
mod first_replays;
mod needs;
mod notices;
mod openapi;
mod permission;
mod request;
mod routes;
mod server;
mod stranded;
mod unknown_names;
mod value_reads;
mod watches;

pub use context::AdminOptions;
pub use server::Admin;
