//! Restarts, early signals and the ends of flows that stream.
