//! The part of a node that serves requests. The scenario controls a node through its [`engine`], which outlives the
//! processes. `member` composes one process, [`ingress`] runs the requests of clients in it, and [`attempts`] watches
//! its invoker.

pub(super) mod attempts;
pub(super) mod engine;
pub(super) mod ingress;
mod machine;
mod member;
pub(super) mod tunnels;
