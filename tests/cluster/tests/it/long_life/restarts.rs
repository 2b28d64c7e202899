//! Nodes that restart often, or that leave for good.
