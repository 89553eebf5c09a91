//! The `/quotas` routes.

use abide_api::{Quota, QuotaBody, Quotas};
use abide_engine::config::ByteSize;
use abide_model::command::{MetaAction, SetSetting};
use abide_model::limits::NAME_BYTES_MAX;
use abide_model::quota::{QuotaLimits, QuotaSubject};
use axum::Router;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::Response;
use axum::routing::get;

use super::control::ClusterControl;
use super::orders;
use crate::answer::{self, AdminError};

type QuotaPath = Path<(String, String)>;

pub(super) fn routes<H: ClusterControl>() -> Router<H> {
    Router::new()
        .route("/quotas", get(list::<H>))
        .route("/quotas/{kind}/{name}", get(one::<H>).put(set::<H>).delete(remove::<H>))
}

async fn list<H: ClusterControl>(State(control): State<H>) -> Response {
    answer::json(&Quotas { quotas: control.cluster().quotas().list() })
}

async fn one<H: ClusterControl>(State(control): State<H>, path: QuotaPath) -> Result<Response, AdminError> {
    Ok(answer::json(&find(&control, subject(&control, &path)?)?))
}

async fn set<H: ClusterControl>(State(control): State<H>, path: QuotaPath, body: Body) -> Result<Response, AdminError> {
    let subject = subject(&control, &path)?;
    let limits = limits(orders::body(body).await?)?;
    store(&control, subject, Some(limits.encode())).await?;
    // This node may lag behind the commit, so only the usage comes from its view.
    let usage = control.cluster().quotas().get(subject).unwrap_or_default();
    let QuotaLimits { requests_per_second, stored_bytes } = limits;
    Ok(answer::json(&Quota { name: subject.to_string(), requests_per_second, stored_bytes, ..usage }))
}

async fn remove<H: ClusterControl>(State(control): State<H>, path: QuotaPath) -> Result<Response, AdminError> {
    let subject = subject(&control, &path)?;
    let quota = find(&control, subject)?;
    store(&control, subject, None).await?;
    Ok(answer::json(&quota))
}

async fn store(
    control: &impl ClusterControl,
    subject: QuotaSubject<'_>,
    value: Option<String>,
) -> Result<(), AdminError> {
    let name = subject.setting();
    let command = MetaAction::SetSetting(SetSetting { name: name.clone(), value: value.clone() });
    orders::apply(control, command, |wanted| wanted.settings.get(&name) == value.as_ref()).await
}

fn find(control: &impl ClusterControl, subject: QuotaSubject<'_>) -> Result<Quota, AdminError> {
    control
        .cluster()
        .quotas()
        .get(subject)
        .ok_or_else(|| AdminError::not_found(format!("there is no quota `{subject}`")))
}

fn subject<'a>(
    control: &'a impl ClusterControl,
    Path((kind, name)): &'a QuotaPath,
) -> Result<QuotaSubject<'a>, AdminError> {
    let kind = kind.to_ascii_lowercase();
    let name = if kind == "service" { control.stored_name(name.trim()) } else { name.trim() };
    QuotaSubject::new(&kind, name).ok_or_else(|| {
        AdminError::invalid(format!(
            "a quota is named `token/NAME` or `service/NAME`; the name has 1 to {NAME_BYTES_MAX} bytes and no control characters"
        ))
    })
}

fn limits(body: QuotaBody) -> Result<QuotaLimits, AdminError> {
    let size = body.stored_bytes.map(serde_json::from_value::<ByteSize>).transpose();
    let size = size.map_err(|error| AdminError::invalid(format!("`stored_bytes`: {error}")))?;
    match (body.requests_per_second, size.map(|size| size.0)) {
        (None, None) => {
            Err(AdminError::invalid("a quota needs `requests_per_second` or `stored_bytes`; otherwise remove it"))
        }
        (Some(0), _) | (_, Some(0)) => Err(AdminError::invalid("the limits of a quota must be at least 1")),
        (requests_per_second, stored_bytes) => Ok(QuotaLimits { requests_per_second, stored_bytes }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_limits_accept_sizes_and_refuse_zero() {
        let stored = |json: &str| limits(serde_json::from_str(json).unwrap()).ok().map(QuotaLimits::encode);
        for size in ["2048", r#""2048""#, r#""2 KiB""#, r#""2k""#] {
            assert_eq!(stored(&format!(r#"{{"stored_bytes":{size}}}"#)).as_deref(), Some("0 2048"));
        }
        for json in ["{}", r#"{"requests_per_second":0}"#, r#"{"stored_bytes":-1}"#, r#"{"stored_bytes":"much"}"#] {
            assert_eq!(stored(json), None, "{json}");
        }
    }
}
