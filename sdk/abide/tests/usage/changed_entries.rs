//! Collections and limits under builds whose declarations differ.
