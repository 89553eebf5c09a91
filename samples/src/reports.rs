//! The optional copy of a sample's objects in Postgres.

use abide::{Keyed, ServerBuilder};

const VARIABLE: &str = "DATABASE_URL";

/// Projects `T` if the program has the feature `postgres`, and `DATABASE_URL` is set. `times` names fields that hold
/// a point in time.
#[must_use]
#[cfg_attr(not(feature = "postgres"), expect(unused_variables))]
pub fn project<T: Keyed>(server: ServerBuilder, times: &[&str]) -> ServerBuilder {
    match std::env::var_os(VARIABLE) {
        #[cfg(feature = "postgres")]
        Some(url) if !url.is_empty() => {
            let database = abide::Postgres::from_env(VARIABLE);
            server.project::<T>(times.iter().copied().fold(database, abide::Postgres::timestamptz))
        }
        _ => server,
    }
}
