//! Renamed and removed types and handlers, and kept versions.
