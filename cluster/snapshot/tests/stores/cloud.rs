//! Google Cloud Storage, and the parts of the adapter that Azure shares.
//!
//! Every store gets explicit credentials and a loopback endpoint, because the default ones ask a metadata service.

use std::sync::Arc;
use std::time::{Duration, Instant};

use abide_snapshot::{
    CloudStore, Depth, Location, ObjectStore, RetryingStore, StoreError, Tag, store::probe_conditions,
};
use bytes::Bytes;
use test_gcs::{Fault, TestGcs};

use super::{conforms, list, quick};

const TOKEN: (&str, &str) = ("GOOGLE_BEARER_TOKEN", test_gcs::TOKEN);

/// Opens a store without retries, with only these variables in its environment.
pub(super) fn open_with(location: &str, variables: &[(&str, &str)]) -> Result<Arc<dyn ObjectStore>, StoreError> {
    let Ok(Location::Cloud(settings)) = location.parse() else { panic!("{location} is invalid") };
    let environment = |wanted: &str| {
        let (_, value) = variables.iter().find(|(name, _)| *name == wanted)?;
        Some((*value).to_owned())
    };
    Ok(Arc::new(CloudStore::open(&settings, environment)?))
}

/// Asserts that each kind of request fails with `code`, and returns all texts of the errors.
pub(super) async fn every_request_fails(store: &dyn ObjectStore, code: &str) -> String {
    let errors = [
        store.get("key", 10).await.unwrap_err(),
        store.head("key").await.unwrap_err(),
        store.put("key", Bytes::new()).await.unwrap_err(),
        store.put_if_absent("key", Bytes::new()).await.unwrap_err(),
        store.put_if_match("key", Bytes::new(), &Tag("\"1\"".into())).await.unwrap_err(),
        store.list("", Depth::All, None).await.unwrap_err(),
        store.delete("key").await.unwrap_err(),
    ];
    assert!(errors.iter().all(|error| error.code() == code), "expected {code}: {errors:#?}");
    format!("{errors:?}")
}

fn google(gcs: &TestGcs) -> Arc<dyn ObjectStore> {
    open_with(&gcs.location("a/prefix"), &[TOKEN]).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn google_conforms() {
    for prefix in ["a/prefix", ""] {
        let gcs = TestGcs::start();
        conforms(open_with(&gcs.location(prefix), &[TOKEN]).unwrap()).await;
        assert!(gcs.keys().iter().all(|key| key.starts_with(prefix)), "{:?}", gcs.keys());
    }
}

#[tokio::test]
async fn google_faults_map_to_error_codes_without_retries() {
    let gcs = TestGcs::start();
    let store = google(&gcs);
    gcs.put_object("a/prefix/key", "content");
    for (status, code) in [(400, "SN007"), (403, "SN004"), (429, "SN003"), (503, "SN003")] {
        let before = gcs.requests();
        gcs.set_fault(Fault::Status(status), usize::MAX);
        every_request_fails(&*store, code).await;
        assert_eq!(gcs.requests() - before, 7, "{status}");
    }
    gcs.set_fault(Fault::Refused, usize::MAX);
    every_request_fails(&*store, "SN003").await;
    gcs.set_fault(Fault::BrokenGets, 1);
    assert_eq!(store.get("key", 10).await.unwrap_err().code(), "SN003");

    let stranger = open_with(&gcs.location(""), &[(TOKEN.0, "hunter2")]).unwrap();
    let texts = every_request_fails(&*stranger, "SN004").await;
    assert!(texts.contains("401 AuthenticationRequired") && !texts.contains("hunter2"), "{texts}");
}

/// A node that restores at startup would otherwise found an empty cluster.
#[tokio::test]
async fn google_missing_bucket_is_not_a_missing_object() {
    let gcs = TestGcs::start();
    let store = open_with(&gcs.location("").replace(test_gcs::BUCKET, "other"), &[TOKEN]).unwrap();
    assert_eq!(store.get("key", 10).await.unwrap_err().code(), "SN007");
    assert_eq!(store.list("", Depth::Children, None).await.unwrap_err().code(), "SN007");
    assert_eq!(store.put_if_absent("key", Bytes::new()).await.unwrap_err().code(), "SN007");
}

#[tokio::test]
async fn google_retry_after_lost_response_recognizes_own_write() {
    let gcs = TestGcs::start();
    let store = RetryingStore::new(google(&gcs), quick());
    gcs.set_fault(Fault::LostPuts, 1);
    let first = store.put_if_absent("key", "one".into()).await.unwrap();
    gcs.set_fault(Fault::LostPuts, 1);
    let second = store.put_if_match("key", "two".into(), &first).await.unwrap();
    assert_eq!(store.get("key", 10).await.unwrap().tag, second);

    gcs.set_fault(Fault::LostPuts, 1);
    assert_eq!(store.put_if_match("key", "three".into(), &first).await.unwrap_err().code(), "SN002");
}

#[tokio::test]
async fn google_write_after_429_waits_for_the_limit_of_its_object() {
    let gcs = TestGcs::start();
    let store = RetryingStore::new(google(&gcs), quick());
    gcs.set_fault(Fault::Status(429), 1);
    let begun = Instant::now();
    store.put("key", "one".into()).await.unwrap();
    // A slow machine can only lengthen this time.
    assert!(begun.elapsed() >= Duration::from_secs(1));
    assert_eq!(gcs.requests(), 2);
}

#[tokio::test]
async fn google_key_with_a_byte_order_mark_is_read() {
    // Without OAuth, the client needs no real private key.
    const KEY: &str =
        r#"{"type":"service_account","private_key":"","private_key_id":"1","client_email":"a@b","disable_oauth":true}"#;
    let gcs = TestGcs::start();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("key.json");
    let marked = format!("\u{feff}{KEY}");

    let mut stores = vec![open_with(&gcs.location(""), &[("GOOGLE_SERVICE_ACCOUNT_KEY", &marked)]).unwrap()];
    for content in [marked.clone().into_bytes(), marked.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
        std::fs::write(&path, content).unwrap();
        stores
            .push(open_with(&gcs.location(""), &[("GOOGLE_APPLICATION_CREDENTIALS", path.to_str().unwrap())]).unwrap());
    }
    for store in stores {
        assert!(store.head("key").await.unwrap_err().to_string().contains("401"));
    }
}

#[tokio::test]
async fn google_ignoring_generations_fails_the_probe() {
    let gcs = TestGcs::start();
    gcs.set_fault(Fault::IgnoredGenerations, usize::MAX);
    assert_eq!(probe_conditions(&*google(&gcs), "probe").await.unwrap_err().code(), "SN005");
}

#[tokio::test]
async fn google_listing_skips_folder_markers_and_foreign_objects() {
    let gcs = TestGcs::start();
    for key in ["a/prefix/", "a/prefix/b/", "a/prefix/b/key", "a/prefix/read me", "a/prefix/top", "a/prefix2/key"] {
        gcs.put_object(key, "");
    }
    let store = google(&gcs);
    assert_eq!(list(&*store, "", Depth::Children).await, (vec!["top".to_owned()], vec!["b".to_owned()]));
    assert_eq!(list(&*store, "b/", Depth::Children).await, (vec!["b/key".to_owned()], vec![]));
}

#[tokio::test]
async fn https_endpoint_gets_nothing_in_the_clear() {
    let gcs = TestGcs::start();
    let store = open_with(&gcs.location("").replace("http://", "https://"), &[TOKEN]).unwrap();
    assert!(store.get("key", 10).await.is_err());
    assert_eq!(gcs.requests(), 0);
}

#[test]
fn malformed_credentials_are_named_but_not_quoted() {
    const GOOGLE: &str = "gs://bucket?endpoint=https://127.0.0.1:1";
    const AZURE: &str = "az://container?account=shop&endpoint=https://127.0.0.1:1";
    for (location, name, value, expected) in [
        (GOOGLE, "GOOGLE_SERVICE_ACCOUNT_KEY", r#""{\"private_key\": \"hunter2\"}""#, "GOOGLE_SERVICE_ACCOUNT_KEY"),
        (GOOGLE, "GOOGLE_APPLICATION_CREDENTIALS", r#"{"private_key": "hunter2"}"#, "not found"),
        (AZURE, "AZURE_STORAGE_KEY", "AccountKey=hunter2;", "Base64"),
        (AZURE, "AZURE_STORAGE_SAS_TOKEN", "hunter2", "AZURE_STORAGE_SAS_TOKEN"),
    ] {
        let error = open_with(location, &[(name, value)]).err().unwrap();
        let text = format!("{error} {error:?}");
        assert!(error.code() == "SN004" && text.contains(expected) && !text.contains("hunter2"), "{text}");
    }
}

#[test]
fn azure_account_comes_from_the_location_or_the_environment() {
    const KEY: (&str, &str) = ("AZURE_STORAGE_KEY", "a2V5");
    const ACCOUNT: (&str, &str) = ("AZURE_STORAGE_ACCOUNT", "\"shop\" # for backups");
    // Opening contacts nothing.
    let describe = |location: &str| open_with(location, &[KEY, ACCOUNT]).unwrap().describe();
    assert_eq!(describe("az://backups/abide"), "container `backups/abide/` of https://shop.blob.core.windows.net");
    assert!(describe("az://backups?account=bank").ends_with("https://bank.blob.core.windows.net"));

    let error = open_with("az://backups", &[KEY]).err().unwrap();
    assert!(error.to_string().contains("add `?account=…`"), "{error}");
}

#[tokio::test]
async fn azure_errors_omit_the_signature_in_the_url() {
    let server = TestGcs::start();
    let location = format!("az://backups?account=shop&endpoint={}&allow_http=true", server.endpoint());
    let store = open_with(&location, &[("AZURE_STORAGE_SAS_TOKEN", "?sv=2022-11-02&sig=hunter2")]).unwrap();
    for (fault, code) in [(Fault::Status(403), "SN004"), (Fault::Refused, "SN003")] {
        server.set_fault(fault, usize::MAX);
        let texts = every_request_fails(&*store, code).await;
        assert!(!texts.contains("hunter2"), "{texts}");
    }
}

#[tokio::test]
async fn failed_request_for_a_token_is_not_a_missing_object() {
    let server = TestGcs::start();
    let authority = TestGcs::start();
    let authority_url = authority.endpoint();
    let variables = [
        ("AZURE_AUTHORITY_HOST", authority_url.as_str()),
        ("AZURE_TENANT_ID", "tenant"),
        ("AZURE_CLIENT_ID", "client"),
        ("AZURE_CLIENT_SECRET", "hunter2"),
    ];
    let location = format!("az://backups?account=shop&endpoint={}&allow_http=true", server.endpoint());
    let store = open_with(&location, &variables).unwrap();
    for (status, code) in [(400, "SN004"), (404, "SN004"), (503, "SN003")] {
        authority.set_fault(Fault::Status(status), usize::MAX);
        let texts = every_request_fails(&*store, code).await;
        assert!(texts.contains("cannot get credentials from 127.0.0.1") && !texts.contains("hunter2"), "{texts}");
    }
    assert_eq!(server.requests(), 0);

    // The secret needs TLS too, unless the location allows plain HTTP.
    let requests = authority.requests();
    let store = open_with("az://backups?account=shop&endpoint=https://127.0.0.1:1", &variables).unwrap();
    assert!(every_request_fails(&*store, "SN004").await.contains("not encrypted"));
    assert_eq!(authority.requests(), requests);
}

/// Opens a container whose managed identity comes from `identity`.
fn azure_with_identity(server: &TestGcs, identity: &TestGcs, more: &[(&str, &str)]) -> Arc<dyn ObjectStore> {
    let location = format!("az://backups?account=shop&endpoint={}&allow_http=true", server.endpoint());
    let endpoint = format!("{}/token", identity.endpoint());
    open_with(&location, &[&[("IDENTITY_ENDPOINT", endpoint.as_str())], more].concat()).unwrap()
}

#[tokio::test]
async fn azure_identity_service_is_retried_during_its_update() {
    let [server, identity] = [TestGcs::start(), TestGcs::start()];
    let store = RetryingStore::new(azure_with_identity(&server, &identity, &[]), quick());
    for (status, code, attempts) in [(404, "SN003", 4), (410, "SN003", 4), (400, "SN004", 1)] {
        let before = identity.requests();
        identity.set_fault(Fault::Status(status), usize::MAX);
        assert_eq!(store.get("key", 10).await.unwrap_err().code(), code, "{status}");
        assert_eq!(identity.requests() - before, attempts, "{status}");
    }
    assert_eq!(server.requests(), 0);
}

#[tokio::test]
async fn azure_connection_string_is_named_unless_other_credentials_replace_it() {
    const STRING: (&str, &str) = ("AZURE_STORAGE_CONNECTION_STRING", "AccountName=shop;AccountKey=hunter2");
    let [server, identity] = [TestGcs::start(), TestGcs::start()];
    identity.set_fault(Fault::Status(400), usize::MAX);
    server.set_fault(Fault::Status(403), usize::MAX);
    for (variables, is_named) in
        [(&[STRING][..], true), (&[], false), (&[STRING, ("AZURE_STORAGE_KEY", "a2V5")], false)]
    {
        let texts = every_request_fails(&*azure_with_identity(&server, &identity, variables), "SN004").await;
        assert_eq!((texts.contains(STRING.0), texts.contains("hunter2")), (is_named, false), "{texts}");
    }

    let error = open_with("az://backups?endpoint=https://127.0.0.1:1", &[STRING]).err().unwrap();
    assert!(error.to_string().contains(STRING.0), "{error}");
}
