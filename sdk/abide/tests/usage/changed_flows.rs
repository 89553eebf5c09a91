//! Flows in flight under builds whose handlers differ.
