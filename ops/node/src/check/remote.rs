//! Reads a running cluster through the `/export` routes of one node. The client follows no redirects.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use abide_engine::check::{CheckError, CheckSource, EXPORT_PAGE_BYTES_MAX, ExportIndex, ExportPage};
use abide_model::causes::with_causes;
use abide_model::id::PartitionId;
use abide_tls::{Authorities, ConnectionSettings, HttpsClient, https_client};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt as _, Empty, Limited};
use tokio::runtime::Handle;

use super::flags::CheckFlags;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
/// Attempts per page. With [`RETRY_PAUSE`] they outlast an election.
const ATTEMPTS: u32 = 8;
const RETRY_PAUSE: Duration = Duration::from_millis(750);

#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("{0}")]
    Connection(String),
    #[error("the node answered {status}: {message}")]
    Status { status: StatusCode, message: String },
}

impl RequestError {
    fn connection(error: &(dyn Error + 'static)) -> Self {
        Self::Connection(with_causes(error))
    }

    fn is_transient(&self) -> bool {
        match self {
            Self::Connection(_) => true,
            Self::Status { status, .. } => status.is_server_error() || *status == StatusCode::TOO_MANY_REQUESTS,
        }
    }
}

/// Follows an error that a missing or unreadable export has caused.
const WRONG_SOURCE: &str = "; either this is not the admin port, or the cluster is older than the previous release of \
                            Abide. In that case, pass the location of its snapshots to `--check`";

pub(super) struct ClusterSource {
    admin: AdminClient,
    index: ExportIndex,
}

impl ClusterSource {
    pub(super) fn open(flags: &CheckFlags, runtime: &Handle) -> Result<Self, CheckError> {
        let admin = AdminClient::new(flags, runtime).map_err(CheckError::Source)?;
        let explain = |error: RequestError| {
            let advice = match &error {
                RequestError::Status { status: StatusCode::NOT_FOUND, .. } => WRONG_SOURCE,
                RequestError::Status { status: StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, .. } => {
                    "; set ABIDE_TOKEN to a token with the role `read`"
                }
                _ => "",
            };
            CheckError::Source(format!("{}: {error}{advice}", admin.base))
        };
        let index: ExportIndex = serde_json::from_slice(&admin.get("/export").map_err(explain)?).map_err(|error| {
            CheckError::Source(format!("{} sent an invalid export: {error}{WRONG_SOURCE}", admin.base))
        })?;
        Ok(Self { admin, index })
    }

    fn page(&self, partition: PartitionId, from: &[u8]) -> Result<ExportPage, CheckError> {
        let query = if from.is_empty() { String::new() } else { format!("?from={}", URL_SAFE_NO_PAD.encode(from)) };
        let path = format!("/export/{}{query}", partition.0);
        let mut attempts = 1;
        let body = loop {
            match self.admin.get(&path) {
                Ok(body) => break body,
                Err(error) if error.is_transient() && attempts < ATTEMPTS => std::thread::sleep(RETRY_PAUSE),
                Err(error) => return Err(CheckError::partition(partition, error)),
            }
            attempts += 1;
        };
        let advances = |page: &ExportPage| page.next().is_none_or(|next| next[..] > *from);
        let page = ExportPage::from_bytes(body).filter(advances);
        page.ok_or_else(|| CheckError::partition(partition, "a page is malformed or incomplete"))
    }
}

impl CheckSource for ClusterSource {
    fn index(&self) -> &ExportIndex {
        &self.index
    }

    fn live_page(&self, partition: PartitionId, from: &[u8]) -> Result<Option<ExportPage>, CheckError> {
        self.page(partition, from).map(Some)
    }

    fn read(&self, partition: PartitionId, visit: &mut dyn FnMut(ExportPage)) -> Result<(), CheckError> {
        let mut from = Some(Bytes::new());
        while let Some(cursor) = from {
            let page = self.page(partition, &cursor)?;
            from = page.next();
            visit(page);
        }
        Ok(())
    }
}

struct AdminClient {
    base: String,
    token: Option<String>,
    http: HttpsClient<Empty<Bytes>>,
    runtime: Handle,
}

impl AdminClient {
    fn new(flags: &CheckFlags, runtime: &Handle) -> Result<Self, String> {
        if flags.source.contains(['@', '?', '#']) {
            return Err("the admin URL must have no credentials and no query; use ABIDE_TOKEN".to_owned());
        }
        let trusted = if flags.source.starts_with("https://") {
            authorities(flags.ca.as_deref())?
        } else {
            Authorities::default()
        };
        let tls = trusted.client().with_no_client_auth();
        let connections =
            ConnectionSettings { connect_timeout: Some(CONNECT_TIMEOUT), ..ConnectionSettings::default() };
        Ok(Self {
            base: flags.source.trim_end_matches('/').to_owned(),
            token: flags.token.clone(),
            http: https_client(tls, connections),
            runtime: runtime.clone(),
        })
    }

    /// Blocks until the whole body of a 200 has arrived.
    fn get(&self, path: &str) -> Result<Bytes, RequestError> {
        let mut request = Request::get(format!("{}{path}", self.base));
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request.body(Empty::new()).map_err(|error| RequestError::connection(&error))?;
        let exchange = async {
            let response = self.http.request(request).await.map_err(|error| RequestError::connection(&error))?;
            let status = response.status();
            let body = Limited::new(response.into_body(), EXPORT_PAGE_BYTES_MAX).collect().await;
            let body = body.map_err(|error| RequestError::connection(&*error))?.to_bytes();
            if status == StatusCode::OK {
                return Ok(body);
            }
            let refusal: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
            Err(RequestError::Status {
                status,
                message: refusal["message"].as_str().unwrap_or("no message").to_owned(),
            })
        };
        let timed = self.runtime.block_on(async { tokio::time::timeout(REQUEST_TIMEOUT, exchange).await });
        timed.unwrap_or_else(|_| Err(RequestError::Connection(format!("no response within {REQUEST_TIMEOUT:?}"))))
    }
}

/// Returns the authorities in the PEM file `ca`, or else those of the system.
fn authorities(ca: Option<&Path>) -> Result<Authorities, String> {
    let Some(path) = ca else { return Ok(Authorities::system().unwrap_or_default()) };
    let pem = abide_tls::read_pem(path).map_err(|error| format!("cannot read `{}`: {error}", path.display()))?;
    Authorities::from_bundle(&pem).ok_or_else(|| format!("`{}` holds no certificate in PEM format", path.display()))
}
