//! Accepts connections on all ports of a node: for clients, for operators and for other nodes.
//!
//! [`serve`] accepts connections until a shutdown and closes them without losing requests. Each
//! [`Connection`] reports its activity, and a regular check closes those that are idle or stalled.
//! [`HttpServer`] serves HTTP/1.1 and HTTP/2 on a connection. [`ConnectionLimit`] limits the file
//! descriptors for connections, and [`ByteBudget`] the memory for request bodies. A [`Room`] keeps one party from
//! taking all of either. Start at [`serve`].

mod activity;
mod budget;
mod connection;
mod connection_limit;
mod connections;
mod file_limit;
mod grpc_body;
mod http_server;
mod limits;
mod request_body;
mod response_body;
mod room;
mod serve;
mod socket;
mod unread_body;

pub use budget::{BodyMemory, BudgetError, ByteBudget};
pub use connection::{ClientInfo, Connection, Slot, UnchargedConnection};
pub use connection_limit::ConnectionLimit;
pub use file_limit::raise_file_limit;
pub use grpc_body::GrpcBody;
pub use http_server::{Handler, HttpServer};
pub use limits::{Closing, Limits};
pub use request_body::{BodyError, read_body};
pub use response_body::{InProgress, ResponseBody};
pub use room::{Parties, Room, Share};
pub use serve::serve;
pub use socket::{Listen, TcpPort};
pub use unread_body::RequestBody;
