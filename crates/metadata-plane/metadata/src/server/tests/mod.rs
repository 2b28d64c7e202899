//! Servers in states that a real cluster rarely reaches, such as a failed sync or an outdated directory.
//!
//! The tests use a simulated clock, and a [`disk`] and a [`network`] in memory. They can therefore edit the [`store`]
//! of a stopped server, and play the part of its peers. Start at [`machine::simulate`].

mod calls;
mod disk;
mod machine;
mod network;
mod store;

mod clones;
mod durability;
mod founding;
mod leading;
mod old_copies;
mod peers;
mod recovery;
mod replay;
mod restores;
mod retries;
mod stored_log;
mod stored_state;
mod superseded;
