//! Keeps the store of a partition that has moved to other nodes, until no replica can need it.
//!
//! Such a *former store* can be the last copy while its successors are still being filled. It can also belong to
//! another history than the log, after a recovery or after data directories were put back. So it is copied, used again
//! or deleted only with a `proof` that it is a prefix of the committed log. Without one, it is set aside for an
//! operator. Start at [`keep`].

mod custody;
mod disposal;
mod doubt;
mod proof;

pub(crate) use custody::keep;
pub(crate) use disposal::Fate;
pub(crate) use doubt::Doubt;
pub use doubt::doubt_stores;

#[cfg(test)]
mod tests;
