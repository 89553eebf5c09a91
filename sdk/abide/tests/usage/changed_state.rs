//! Stored state under builds whose structs differ.
