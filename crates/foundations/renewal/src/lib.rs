//! Credentials in files, which can be replaced while a program runs. Start at [`Renewable::load`].
//!
//! A certificate that is read only at the start stops working weeks after its renewal. A [`Renewable`] therefore reads
//! its files again, with one rule: a usable replacement takes effect, and a broken one keeps the former value and is
//! reported. For example, a new certificate waits until its key has been written too.

mod followed;
mod renewable;

pub use followed::{Problem, problems};
pub use renewable::{Renewable, Unreadable};
