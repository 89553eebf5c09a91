//! The SQL tables of a node, and `POST /query`. `ops/manual/src/reference/sql.md` describes them.

mod documents;
mod entries;
mod invocations;
mod journal;
mod queues;
mod source;
mod state;
mod transaction;

use std::sync::Arc;

use abide_admin::{AdminError, parse_json};
use abide_api::{Identity, QueryBody, QueryTable, Refused};
use abide_engine::config::Config;
use abide_engine::delay::parameter;
use abide_engine::engine::Engine;
use abide_engine::request::Freshness;
use abide_model::error;
use abide_model::protocol::Header;
use abide_sql::{QueryOutput, QueryRunner, ResultFormat, SqlError, SqlErrorKind, SqlLimits, SqlQuery, Table};
use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Extension, Router};
use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use tokio::runtime::Handle;

use self::source::TableSource;

/// Largest request body, in bytes: the longest statement with JSON escapes.
const BODY_BYTES_MAX: usize = 2 << 20;
/// Each format with its value of the parameter `format` and its media type. The first is the default.
const FORMATS: [(ResultFormat, &str, &str); 3] = [
    (ResultFormat::Arrow, "arrow", "application/vnd.apache.arrow.stream"),
    (ResultFormat::Objects, "json", "application/json"),
    (ResultFormat::Table, "table", QueryTable::MEDIA_TYPE),
];

struct SqlState {
    engine: Engine,
    api: Router,
    runner: QueryRunner,
    object_types: Vec<state::BoundType>,
}

/// Enables SQL on the nodes that this process starts from now on.
pub fn install() {
    abide_admin::install_sql(extend);
}

/// Adds `/query` to `api`, whose lists are the source of the small tables.
fn extend(api: Router, engine: &Engine, config: &Config) -> Router {
    let settings = &config.sql;
    let runner = QueryRunner::new(SqlLimits {
        timeout: settings.timeout,
        memory_bytes: settings.memory_bytes.bytes(),
        scanned_rows: settings.scanned_rows,
        queries: settings.queries,
        busy_cpu_percent: settings.busy_cpu_percent,
    });
    let object_types = state::BoundType::all(engine.registry());
    let state = SqlState { engine: engine.clone(), api: api.clone(), runner, object_types };
    api.route("/query", post(query).with_state(Arc::new(state)))
}

async fn query(
    State(state): State<Arc<SqlState>>,
    identity: Option<Extension<Arc<Identity>>>,
    RawQuery(parameters): RawQuery,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, AdminError> {
    let body = axum::body::to_bytes(body, BODY_BYTES_MAX).await.map_err(|_| {
        let message = format!("the body is incomplete or has more than {BODY_BYTES_MAX} bytes");
        AdminError::new(StatusCode::PAYLOAD_TOO_LARGE, error::TOO_LARGE, message)
    })?;
    let QueryBody { query: text, max_rows } = parse_json(&body)?;
    let parameters = parameters.unwrap_or_default();
    let (format, media_type) = format(&parameters, &headers)?;
    let source = Arc::new(TableSource {
        engine: state.engine.clone(),
        api: state.api.clone(),
        runtime: Handle::current(),
        freshness: freshness(&parameters, &headers)?,
        identity: identity.map(|identity| identity.0),
    });
    join_all(state.object_types.iter().map(|kind| kind.describe(&state.engine))).await;
    let shared = Arc::clone(&state);
    let tables = Box::new(move || tables(&shared, &source));
    let mut output = state.runner.start(SqlQuery { text, format, max_rows }, tables).await.map_err(refusal)?;
    let first = output.next().await.transpose().map_err(refusal)?.unwrap_or_default();
    let body = if output.is_complete() { first.into() } else { streamed(first, output, format) };
    Ok(([(header::CONTENT_TYPE, media_type)], body).into_response())
}

fn tables(shared: &SqlState, source: &Arc<TableSource>) -> Vec<Table> {
    let mut tables = invocations::tables(source);
    tables.push(journal::table(source));
    tables.extend(state::tables(source));
    tables.push(entries::table(source));
    tables.extend(queues::tables(source));
    tables.extend(documents::tables(source));
    tables.extend(shared.object_types.iter().map(|kind| kind.table(source)));
    tables
}

/// Only the table format has a place for a late error. The others abort the body, so no client takes a part for the
/// whole.
fn streamed(first: Bytes, output: QueryOutput, format: ResultFormat) -> Body {
    let rest = stream::unfold(output, |mut output| async { Some((output.next().await?, output)) });
    let rest = rest.map(move |chunk| match chunk {
        Err(error) if format == ResultFormat::Table => {
            let (_, code) = status(error.kind);
            let refused = Refused { message: error.message, restate_code: None, abide_code: Some(code.to_string()) };
            Ok(format!(r#"],"error":{}}}"#, serde_json::json!(refused)).into())
        }
        Err(error) => {
            // Other messages may quote stored values.
            let limit = (error.kind == SqlErrorKind::Limit).then_some(error.message.as_str());
            tracing::warn!(kind = ?error.kind, limit, "a query failed after its response began");
            Err(error)
        }
        Ok(chunk) => Ok(chunk),
    });
    Body::from_stream(stream::iter([Ok(first)]).chain(rest))
}

fn format(parameters: &str, headers: &HeaderMap) -> Result<(ResultFormat, &'static str), AdminError> {
    let (format, _, media_type) = if let Some(wanted) = parameter(parameters, "format") {
        let named = FORMATS.into_iter().find(|(_, name, _)| name.eq_ignore_ascii_case(&wanted));
        named.ok_or_else(|| AdminError::invalid("`format` must be `arrow`, `json` or `table`"))?
    } else {
        let accepted = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
        let mut accepted = accepted.flat_map(|value| value.split([',', ';'])).map(str::trim);
        let known = |wanted| FORMATS.into_iter().find(|(_, _, media_type)| media_type.eq_ignore_ascii_case(wanted));
        accepted.find_map(known).unwrap_or(FORMATS[0])
    };
    Ok((format, media_type))
}

fn freshness(parameters: &str, headers: &HeaderMap) -> Result<Freshness, AdminError> {
    let header = headers.get(Freshness::HEADER).map(|value| String::from_utf8_lossy(value.as_bytes()));
    let mode = parameter(parameters, "read")
        .or(header)
        .map(|value| Header { key: Freshness::HEADER.into(), value: value.into() });
    let parsed = Freshness::of_headers(mode.as_slice()).map_err(|error| AdminError::invalid(error.to_string()))?;
    Ok(parsed.unwrap_or(Freshness::Linear))
}

fn refusal(failure: SqlError) -> AdminError {
    let (status, code) = status(failure.kind);
    AdminError::new(status, code, failure.message)
}

fn status(kind: SqlErrorKind) -> (StatusCode, error::ErrorCode) {
    match kind {
        SqlErrorKind::Invalid => (StatusCode::BAD_REQUEST, error::INVALID_REQUEST),
        SqlErrorKind::Forbidden => (StatusCode::FORBIDDEN, error::NOT_PERMITTED),
        SqlErrorKind::Limit => (StatusCode::UNPROCESSABLE_ENTITY, error::TOO_LARGE),
        SqlErrorKind::Busy => (StatusCode::TOO_MANY_REQUESTS, error::OVERLOADED),
        SqlErrorKind::Unavailable | SqlErrorKind::Cancelled => (StatusCode::SERVICE_UNAVAILABLE, error::NO_LEADER),
        // Restate answers 500 for an unknown column.
        SqlErrorKind::Failed => (StatusCode::INTERNAL_SERVER_ERROR, error::INVALID_REQUEST),
    }
}
