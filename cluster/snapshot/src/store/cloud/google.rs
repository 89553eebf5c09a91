//! Builds the client for Google Cloud Storage.

use std::{fs, path::Path};

use abide_model::text;
use object_store::{ClientOptions, gcp::GoogleCloudStorageBuilder};

use super::{Service, Variables, no_retries, transport::Connector, unusable_credentials};
use crate::{StoreError, store::CloudSettings};

const ENDPOINT: &str = "https://storage.googleapis.com";

const TOKEN: &str = "GOOGLE_BEARER_TOKEN";
const KEY: &str = "GOOGLE_SERVICE_ACCOUNT_KEY";
const KEY_FILE: &str = "GOOGLE_APPLICATION_CREDENTIALS";

/// A key has less than 4 KiB.
const KEY_FILE_BYTES_MAX: u64 = 64 << 10;

pub(super) fn service(settings: &CloudSettings, variables: Variables<'_>) -> Result<Service, StoreError> {
    let endpoint = settings.endpoint.as_deref().unwrap_or(ENDPOINT).trim_end_matches('/').to_owned();
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(&settings.bucket)
        .with_base_url(&endpoint)
        .with_retry(no_retries())
        // Bulk deletions use Google's JSON API. An endpoint without it answers 404, which would count as deleted.
        .with_disable_bulk_delete(true)
        .with_client_options(ClientOptions::new().with_allow_http(settings.allow_http))
        .with_http_connector(Connector::new(&endpoint).map_err(|reason| settings.rejected(reason))?);

    // The client uses the machine's service account if none of these is set and gcloud has saved no credentials.
    let requirement = if let Some(token) = variables(TOKEN) {
        builder = builder.with_bearer_token(token);
        format!("{TOKEN} must hold an access token")
    } else if let Some(key) = variables(KEY) {
        builder = builder.with_service_account_key(text::without_bom(&key));
        format!("{KEY} must hold the JSON key of a service account")
    } else if let Some(key) = variables(KEY_FILE).and_then(|path| read_marked(path.as_ref())) {
        builder = builder.with_service_account_key(key);
        format!("{KEY_FILE} must name the JSON key of a service account, or a file in UTF-8 without a byte-order mark")
    } else if let Some(path) = variables(KEY_FILE) {
        builder = builder.with_application_credentials(path);
        format!("{KEY_FILE} must name a JSON file of the type `service_account` or `authorized_user`")
    } else {
        "the default credentials of gcloud must have the type `service_account` or `authorized_user`".to_owned()
    };

    let client = builder.build().map_err(|error| unusable_credentials(settings, requirement, &error))?;
    Ok(Service { client: Box::new(client), endpoint })
}

/// Returns the text of a file with a byte-order mark, which the client cannot read. The client reads any other file
/// itself, and reports its faults.
fn read_marked(path: &Path) -> Option<String> {
    // A pipe can be read only once.
    let metadata = fs::metadata(path).ok()?;
    if !metadata.is_file() || metadata.len() > KEY_FILE_BYTES_MAX {
        return None;
    }
    let bytes = fs::read(path).ok()?;
    text::decode(&bytes).ok().filter(|decoded| decoded.as_bytes() != bytes)
}
