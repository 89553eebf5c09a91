//! Tables that show a list of the admin API. Each needs the role of its route.

use std::sync::Arc;

use abide_api::{ROUTES, Role};
use abide_sql::ColumnType::{self, Bool, I64, Text, TextList, Time, U32, U64};
use abide_sql::{Cell, Scan, Table};
use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tower::ServiceExt as _;

use super::source::{ScanResult, TableSource, unavailable};

/// Largest page of a list, in bytes.
const PAGE_BYTES_MAX: usize = 64 << 20;

struct ListTable {
    name: &'static str,
    path: &'static str,
    query: &'static str,
    /// The member of the response that holds the rows.
    list: &'static str,
    /// Names of columns by type. `name=a.b` reads the member `b` of the member `a`.
    columns: &'static [(ColumnType, &'static str)],
}

const TABLES: &[ListTable] = &[
    ListTable {
        name: "sys_service",
        path: "/services",
        query: "",
        list: "services",
        columns: &[(Text, "name"), (U64, "revision"), (Bool, "public"), (Text, "ty deployment_id")],
    },
    ListTable {
        name: "sys_deployment",
        path: "/deployments",
        query: "",
        list: "deployments",
        columns: &[
            (Text, "id ty=type endpoint=uri"),
            (Time, "created_at"),
            (U32, "min_service_protocol_version=min_protocol_version"),
            (U32, "max_service_protocol_version=max_protocol_version"),
            (TextList, "services"),
        ],
    },
    ListTable {
        name: "schedules",
        path: "/schedules",
        query: "limit=100",
        list: "schedules",
        columns: &[
            (Text, "name id status spec service_name=service service_key=key handler_name=handler catch_up overlap"),
            (Time, "next_at last_run_at created_at modified_at"),
            (Text, "last_run last_fault"),
            (U64, "runs failed skipped active"),
        ],
    },
    ListTable {
        name: "nodes",
        path: "/cluster/nodes",
        query: "",
        list: "nodes",
        columns: &[
            (Text, "id address ingress admin zone state build"),
            (Bool, "alive"),
            (U64, "leaders replicas features silent_ms slow_disk_ms"),
            (I64, "clock_off_ms"),
            (Time, "joined_at"),
        ],
    },
    ListTable {
        name: "partitions",
        path: "/cluster/partitions",
        query: "",
        list: "partitions",
        columns: &[
            (Text, "id leader pinned"),
            (U64, "term log_entries=size.log_entries snapshot_bytes=size.snapshot_bytes"),
            (TextList, "voters=members.voters learners=members.learners wanted"),
            (Time, "last_snapshot"),
        ],
    },
    ListTable {
        // This list has no pages.
        name: "snapshots",
        path: "/cluster/snapshots",
        query: "limit=4294967295",
        list: "snapshots",
        columns: &[
            (Text, "id partition_id=partition node fault=fault.message"),
            (U64, "log_index=index term row_count=rows parts bytes state_bytes"),
            (Time, "created_at"),
        ],
    },
    ListTable {
        name: "audit",
        path: "/audit",
        query: "limit=1000",
        list: "entries",
        columns: &[(Time, "time"), (Text, "name issuer role address node method path detail"), (U32, "status count")],
    },
];

pub(super) fn tables(source: &Arc<TableSource>) -> impl Iterator<Item = Table> {
    TABLES.iter().map(|list| {
        let columns = list.columns().map(|(name, _, kind)| source.column(name, kind)).collect();
        let shared = Arc::clone(source);
        let mut table = Table::new(list.name, columns, move |scan| list.read(&shared, scan));
        let role =
            ROUTES.iter().find(|route| (route.method, route.path) == ("get", list.path)).and_then(|route| route.role);
        table.missing_role = source.missing(role.unwrap_or(Role::Admin));
        table
    })
}

impl ListTable {
    /// Returns the name, member and type of each column.
    fn columns(&self) -> impl Iterator<Item = (&str, &str, ColumnType)> {
        self.columns.iter().flat_map(|(kind, names)| {
            names
                .split(' ')
                .map(|name| name.split_once('=').map_or((name, name, *kind), |(name, path)| (name, path, *kind)))
        })
    }

    fn read(&self, source: &TableSource, scan: &mut Scan) -> ScanResult {
        let columns = Vec::from_iter(self.columns());
        let mut after = String::new();
        loop {
            scan.pace()?;
            let page = self.fetch(source, &after)?;
            for row in page[self.list].as_array().into_iter().flatten() {
                scan.count_read()?;
                scan.push(&|index| {
                    let (name, path, kind) = columns[index];
                    cell(name, path.split('.').fold(row, |value, member| &value[member]), kind)
                })?;
            }
            let Some(next) = page["next"].as_str() else { return Ok(()) };
            after = format!("&after={}", utf8_percent_encode(next, NON_ALPHANUMERIC));
        }
    }

    fn fetch(&self, source: &TableSource, after: &str) -> ScanResult<Value> {
        let request = Request::get(format!("{}?{}{after}", self.path, self.query));
        let mut request = request.body(Body::empty()).map_err(unavailable)?;
        if let Some(identity) = &source.identity {
            request.extensions_mut().insert(Arc::clone(identity));
        }
        let (status, body) = source.runtime.block_on(async {
            let Ok(response) = source.api.clone().oneshot(request).await;
            (response.status(), to_bytes(response.into_body(), PAGE_BYTES_MAX).await)
        });
        let page: Value = serde_json::from_slice(&body.map_err(unavailable)?).map_err(unavailable)?;
        let message = || format!("cannot read `{}`: {}", self.name, page["message"].as_str().unwrap_or_default());
        match status {
            StatusCode::OK => Ok(page),
            // A retry cannot help, for example on a node without a snapshot store.
            StatusCode::CONFLICT => Err(abide_sql::SqlErrorKind::Invalid.because(message())),
            _ => Err(unavailable(message())),
        }
    }
}

fn cell<'a>(column: &str, value: &'a Value, kind: ColumnType) -> Cell<'a> {
    match value {
        Value::String(text) if kind == Time => text.parse::<abide_api::Time>().ok().map(|time| time.0.0).into(),
        // Restate spells types in snake case in SQL, unlike in its admin API.
        Value::String(text) if column == "ty" => text.replace("Object", "_object").to_lowercase().into(),
        Value::String(text) => text.into(),
        Value::Number(number) => number.as_i128().into(),
        Value::Bool(flag) => (*flag).into(),
        Value::Array(items) => {
            Cell::TextList(items.iter().filter_map(|item| item.get("name").unwrap_or(item).as_str()).collect())
        }
        Value::Null | Value::Object(_) => Cell::Null,
    }
}
