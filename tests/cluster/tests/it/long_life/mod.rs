//! Ordinary actions that a team repeats for years. A cluster costs what it holds, and not what it has seen.

mod capacity;
mod connections;
mod pruning;
mod releases;
mod restarts;
