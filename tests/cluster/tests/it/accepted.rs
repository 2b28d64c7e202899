//! Accepted work is done unchanged.
