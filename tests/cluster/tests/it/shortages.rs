//! Nodes with low limits on files and memory, and large records.
