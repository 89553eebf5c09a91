//! Indexes find objects by the values of their fields.
//!
//! | module | duty |
//! |---|---|
//! | `value` | the types that can be indexed, and their order |
//! | `declaration` | the definitions of indexes, and their rules of access |
//! | `query`, `answer` | typed queries and their results |
//! | `request` | a query as an `authorize` function sees it |
//! | `source` | the connection from flows to their node's engine |

pub(crate) mod answer;
pub(crate) mod declaration;
pub(crate) mod query;
pub(crate) mod request;
pub(crate) mod source;
pub(crate) mod value;
