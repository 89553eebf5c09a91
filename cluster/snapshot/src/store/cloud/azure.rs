//! Builds the client for Azure Blob Storage.

use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};

use super::{Service, Variables, no_retries, transport::Connector, unusable_credentials};
use crate::{
    StoreError,
    store::{CloudSettings, bucket::check_account},
};

/// The variables with credentials. If two set the same value, the later one wins. The client uses the machine's managed
/// identity unless they give it a key, a federated token, a client's secret or a shared access signature.
const CREDENTIALS: [(&str, AzureConfigKey); 9] = [
    ("AZURE_STORAGE_KEY", AzureConfigKey::AccessKey),
    ("AZURE_STORAGE_ACCOUNT_KEY", AzureConfigKey::AccessKey),
    ("AZURE_STORAGE_SAS_TOKEN", AzureConfigKey::SasKey),
    ("AZURE_TENANT_ID", AzureConfigKey::AuthorityId),
    ("AZURE_CLIENT_ID", AzureConfigKey::ClientId),
    ("AZURE_CLIENT_SECRET", AzureConfigKey::ClientSecret),
    ("AZURE_FEDERATED_TOKEN_FILE", AzureConfigKey::FederatedTokenFile),
    ("AZURE_AUTHORITY_HOST", AzureConfigKey::AuthorityHost),
    ("IDENTITY_ENDPOINT", AzureConfigKey::MsiEndpoint),
];

const CONNECTION_STRING: &str = "AZURE_STORAGE_CONNECTION_STRING";
const IGNORED_CONNECTION_STRING: &str =
    "AZURE_STORAGE_CONNECTION_STRING is ignored, so put its `AccountKey` into AZURE_STORAGE_KEY";

pub(super) fn service(settings: &CloudSettings, variables: Variables<'_>) -> Result<Service, StoreError> {
    let account = account(settings, variables).map_err(|reason| settings.rejected(reason))?;
    let endpoint = match &settings.endpoint {
        Some(endpoint) => endpoint.trim_end_matches('/').to_owned(),
        None => format!("https://{account}.blob.core.windows.net"),
    };
    let mut connector = Connector::new(&endpoint).map_err(|reason| settings.rejected(reason))?;
    // Other programs may own the string while a managed identity serves this one, so only a failure names it.
    if variables(CONNECTION_STRING).is_some() && !has_secret(variables) {
        connector.credentials_hint = Some(IGNORED_CONNECTION_STRING);
    }

    let mut builder = MicrosoftAzureBuilder::new()
        .with_account(account)
        .with_container_name(&settings.bucket)
        .with_endpoint(endpoint.clone())
        .with_retry(no_retries())
        .with_allow_http(settings.allow_http)
        .with_http_connector(connector);

    for (name, key) in CREDENTIALS {
        let Some(value) = variables(name) else { continue };
        // AKS ends the authority with a slash, and the client appends another.
        let value = if key == AzureConfigKey::AuthorityHost { value.trim_end_matches('/') } else { &value };
        builder = builder.with_config(key, value);
    }

    let requirement = "the account's key must be in Base64, and AZURE_STORAGE_SAS_TOKEN must be the query of a URL";
    let client = builder.build().map_err(|error| unusable_credentials(settings, requirement.to_owned(), &error))?;
    Ok(Service { client: Box::new(client), endpoint })
}

/// Returns whether the environment has credentials that replace the managed identity.
fn has_secret(variables: Variables<'_>) -> bool {
    use AzureConfigKey::{AccessKey, ClientSecret, FederatedTokenFile, SasKey};
    let is_secret = |key| matches!(key, AccessKey | SasKey | ClientSecret | FederatedTokenFile);
    CREDENTIALS.into_iter().any(|(name, key)| is_secret(key) && variables(name).is_some())
}

fn account(settings: &CloudSettings, variables: Variables<'_>) -> Result<String, String> {
    let configured = variables("AZURE_STORAGE_ACCOUNT_NAME").or_else(|| variables("AZURE_STORAGE_ACCOUNT"));
    let Some(account) = settings.account.clone().or(configured) else {
        let reason = "no storage account is set; add `?account=…` to the location, or set AZURE_STORAGE_ACCOUNT";
        return Err(match variables(CONNECTION_STRING) {
            Some(_) => format!("{reason}; {IGNORED_CONNECTION_STRING}"),
            None => reason.to_owned(),
        });
    };
    check_account(&account)?;
    Ok(account)
}
