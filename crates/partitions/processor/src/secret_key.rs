//! The key from which a partition derives the secrets in the ids of awakeables.

use abide_state_machine::SecretKey;
use bytes::Bytes;

/// Draws the key for an announcement. Outside of a simulation, the generator is cryptographically secure. Versions of
/// the state machine before 13 ignore the key.
pub(crate) fn new_secret_key() -> Bytes {
    let key: SecretKey = abide_clock::random::bytes();
    Bytes::copy_from_slice(&key)
}
