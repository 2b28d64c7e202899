//! The body of an error.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ErrorDescriptionResponse {
    /// Description of the error.
    pub message: String,
    /// The documented code of the error, such as META0003.
    pub restate_code: Option<String>,
}
