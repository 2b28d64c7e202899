//! Without a credential, only its own machine and its own cluster control a node.

mod machines;
mod routes;
mod table;
mod websites;
