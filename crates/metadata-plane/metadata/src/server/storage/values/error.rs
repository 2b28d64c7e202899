//! Why a stored value of either format cannot be read.

use crate::server::codec::Malformed;

/// A value that cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidValue {
    #[error(transparent)]
    Protobuf(#[from] prost::DecodeError),
    #[error(transparent)]
    Bincode(#[from] bincode::error::DecodeError),
    #[error(transparent)]
    Malformed(#[from] Malformed),
}
