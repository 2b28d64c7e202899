//! Connections and outputs that stay open for months.
