//! Attempts that outlive their leader: what their forwarder keeps, and what the next leader takes of it.

mod cluster;
mod holds;
mod journals;
mod nodes;
mod runners;
mod words;
