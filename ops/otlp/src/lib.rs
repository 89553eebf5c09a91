//! Exports traces with the OpenTelemetry protocol.
