//! A map iterates in the order of its key type.
