//! Warns about the overrides and the protocol version that a new or changed deployment replaces.

use abide_api::DeploymentNotice;
use abide_model::table::{DeploymentRow, ServiceOverrides};
use abide_remote::Manifest;

/// The first protocol version in which the node supplies the seed of an SDK's random numbers.
const SEEDED_PROTOCOL: u32 = 6;

/// Returns a notice for each service whose overrides end with the registration of `new`.
pub(super) fn overrides(before: &[(String, DeploymentRow)], new: &DeploymentRow) -> Vec<DeploymentNotice> {
    let offers: Vec<_> = before.iter().map(|(_, row)| (row, service_names(row))).collect();
    let notice = |service: &String| {
        let rows = offers.iter().filter(|(_, names)| names.contains(service));
        let (current, _) = rows.max_by_key(|(row, _)| row.revision)?;
        let ended = current.overrides.iter().find(|set| set.service == *service && !new.overrides.contains(set))?;
        let kept = new.overrides.iter().find(|set| set.service == *service).map(option_names).unwrap_or_default();
        let mut options = option_names(ended);
        options.retain(|option| !kept.contains(option));
        (!options.is_empty()).then(|| DeploymentNotice {
            message: format!(
                "Warning: this registration ends the overrides of `{service}`: {}. To keep an option, declare it in \
                 the service's code.",
                options.join(", ")
            ),
        })
    };
    service_names(new).iter().filter_map(notice).collect()
}

/// Returns a notice if the unfinished flows of deployment `id` would replay with another seed.
pub(super) fn protocol(before: &[(String, DeploymentRow)], id: &str, new: &DeploymentRow) -> Option<DeploymentNotice> {
    let version = |row: &DeploymentRow| Manifest::parse(&row.manifest).ok()?.protocol().ok();
    let (_, old) = before.iter().find(|(known, _)| known == id)?;
    let from = version(old)?;
    let to = version(new)?;
    ((from < SEEDED_PROTOCOL) != (to < SEEDED_PROTOCOL)).then(|| DeploymentNotice {
        message: format!(
            "Warning: this deployment changes from protocol version {from} to {to}, so its unfinished flows may replay \
             with other random numbers. To avoid this, register the new code at another address."
        ),
    })
}

fn service_names(row: &DeploymentRow) -> Vec<String> {
    let Ok(manifest) = Manifest::parse(&row.manifest) else { return Vec::new() };
    manifest.services().map(|(name, ..)| name.to_owned()).collect()
}

fn option_names(set: &ServiceOverrides) -> Vec<&'static str> {
    let options = [
        ("`public = true`", set.public == Some(true)),
        ("`idempotency_retention`", set.idempotency_retention.is_some()),
        ("`workflow_completion_retention`", set.workflow_completion_retention.is_some()),
        ("`journal_retention`", set.journal_retention.is_some()),
        ("`inactivity_timeout`", set.inactivity_timeout.is_some()),
        ("`abort_timeout`", set.abort_timeout.is_some()),
        ("`turns`", set.turns.is_some()),
    ];
    options.into_iter().filter_map(|(name, is_set)| is_set.then_some(name)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn row(service: &str, revision: u64, protocol: u32) -> DeploymentRow {
        let manifest = json!({
            "protocolMode": "BIDI_STREAM", "minProtocolVersion": 5, "maxProtocolVersion": protocol,
            "services": [{ "name": service, "ty": "SERVICE", "handlers": [{ "name": "run" }] }],
        });
        DeploymentRow { manifest: manifest.to_string().into(), revision, ..DeploymentRow::default() }
    }

    #[test]
    fn registration_names_only_the_overrides_in_effect() {
        let public = ServiceOverrides { service: "Mail".into(), public: Some(true), ..ServiceOverrides::default() };
        let mut before = vec![("a".to_owned(), DeploymentRow { overrides: vec![public], ..row("Mail", 1, 6) })];
        assert!(overrides(&before, &row("Mail", 2, 6))[0].message.contains("`Mail`: `public = true`"));
        assert!(overrides(&before, &row("Other", 2, 6)).is_empty());
        assert!(overrides(&before, &before[0].1).is_empty(), "an activation keeps them");
        before.push(("b".to_owned(), row("Mail", 2, 6)));
        assert!(overrides(&before, &row("Mail", 3, 6)).is_empty());
    }

    #[test]
    fn protocol_with_another_seed_is_reported_for_the_same_deployment() {
        for (id, from, to, is_reported) in
            [("a", 5, 7, true), ("a", 6, 5, true), ("a", 6, 7, false), ("b", 5, 7, false)]
        {
            let before = [("a".to_owned(), row("Mail", 1, from))];
            assert_eq!(protocol(&before, id, &row("Mail", 2, to)).is_some(), is_reported, "{id} {from} {to}");
        }
    }
}
