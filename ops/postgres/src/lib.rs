//! Copies the objects of a service into Postgres tables.
