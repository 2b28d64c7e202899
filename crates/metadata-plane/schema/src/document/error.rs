//! Why a schema document cannot be read.

/// The newest format that this version reads and writes. Documents in a newer format are rejected, because rewriting
/// them would lose data.
pub(super) const FORMAT: u32 = 5;

/// Why a document cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum DocumentError {
    /// The document was written by a newer version.
    #[error("unsupported schema format {found}, this version supports up to {FORMAT}: upgrade this node")]
    Newer {
        /// The format of the document.
        found: u32,
    },
    /// The document does not match any known format.
    #[error("invalid schema document")]
    Malformed(#[from] serde_json::Error),
    /// A field has an invalid value.
    #[error("invalid {field} '{value}' in the schema document")]
    BadValue {
        /// The field.
        field: &'static str,
        /// The invalid value.
        value: String,
    },
}
