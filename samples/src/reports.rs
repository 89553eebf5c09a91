//! The optional copy of a sample's objects in Postgres.

use abide::{Keyed, ServerBuilder};

const VARIABLE: &str = "DATABASE_URL";

/// Projects `T` if the program has the feature `postgres`, and `DATABASE_URL` is set.
#[must_use]
pub fn project<T: Keyed>(server: ServerBuilder) -> ServerBuilder {
    match std::env::var_os(VARIABLE) {
        #[cfg(feature = "postgres")]
        Some(url) if !url.is_empty() => server.project::<T>(abide::Postgres::from_env(VARIABLE)),
        _ => server,
    }
}
