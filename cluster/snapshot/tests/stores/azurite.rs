//! Azure Blob Storage, against Microsoft's emulator Azurite.

use std::{
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
};

use abide_snapshot::{Depth, SealedStore};
use bytes::Bytes;
use futures_util::future::try_join_all;
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use object_store::{
    azure::{AzureAccessKey, AzureAuthorizer, AzureCredential},
    client::HttpRequestBody,
};
use tempfile::TempDir;

use super::{
    cloud::{every_request_fails, open_with},
    conforms, list,
};

const ACCOUNT: &str = "shop";
const KEY: (&str, &str) = ("AZURE_STORAGE_KEY", "dGVzdC1hY2NvdW50LWtleQ==");

/// A running emulator with the empty container `backups`. Ends when it is dropped.
struct Azurite {
    process: Child,
    endpoint: String,
    _folder: TempDir,
}

impl Azurite {
    /// Returns `None` unless `ops/ci/sdks.sh` has installed it.
    async fn start() -> Option<Self> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let node = root.join("samples/services/typescript/node_modules/.bin/node");
        let script = root.join("target/azurite/node_modules/.bin/azurite-blob");
        if !node.exists() || !script.exists() {
            assert!(!std::env::var("CI").is_ok_and(|ci| ci == "true"), "Azurite is missing: run ops/ci/sdks.sh");
            eprintln!("skipped, Azurite is missing: run ops/ci/sdks.sh");
            return None;
        }

        let folder = TempDir::new().unwrap();
        let process = Command::new(node)
            .arg(script)
            .args(["--disableTelemetry", "--inMemoryPersistence", "--silent"])
            .args(["--blobHost", "127.0.0.1", "--blobPort", "0"])
            .env("AZURITE_ACCOUNTS", format!("{ACCOUNT}:{}", KEY.1))
            .current_dir(folder.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut azurite = Self { process, endpoint: String::new(), _folder: folder };

        let mut lines = BufReader::new(azurite.process.stdout.as_mut().unwrap()).lines().map(Result::unwrap);
        let address = lines.find_map(|line| Some(line.split_once("listens on ")?.1.to_owned()));
        azurite.endpoint = format!("{}/{ACCOUNT}", address.expect("Azurite starts"));
        azurite.create_container().await;
        Some(azurite)
    }

    async fn create_container(&self) {
        let url = format!("{}/backups?restype=container", self.endpoint);
        let mut request = hyper::Request::put(url).header("content-length", 0).body(HttpRequestBody::empty()).unwrap();
        let credential = AzureCredential::AccessKey(AzureAccessKey::try_new(KEY.1).unwrap());
        AzureAuthorizer::new(&credential, ACCOUNT).try_authorize(&mut request).unwrap();
        let response = Client::builder(TokioExecutor::new()).build_http().request(request).await.unwrap();
        assert_eq!(response.status(), 201);
    }

    fn location(&self, path: &str) -> String {
        format!("az://{path}?account={ACCOUNT}&endpoint={}&allow_http=true", self.endpoint)
    }
}

impl Drop for Azurite {
    fn drop(&mut self) {
        // Both fail only if the process has ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn azure_with_or_without_encryption_conforms() {
    let Some(azurite) = Azurite::start().await else { return };
    conforms(open_with(&azurite.location("backups"), &[KEY]).unwrap()).await;

    let key = crate::sealed::TestKey::new();
    let store = open_with(&azurite.location("backups/sealed/prefix"), &[KEY]).unwrap();
    conforms(SealedStore::open(store, Some(key.file())).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn azure_listing_continues_after_a_full_page() {
    let Some(azurite) = Azurite::start().await else { return };
    let store = open_with(&azurite.location("backups/prefix"), &[KEY]).unwrap();
    let keys: Vec<String> = (0..1001).map(|number| format!("parts/{number:04}")).collect();
    for batch in keys.chunks(8) {
        try_join_all(batch.iter().map(|key| store.put(key, Bytes::new()))).await.unwrap();
    }

    assert!(store.list("parts/", Depth::Children, None).await.unwrap().next.is_some());
    assert_eq!(list(&*store, "parts/", Depth::Children).await.0, keys);
}

#[tokio::test]
async fn azure_wrong_key_or_container_is_reported() {
    let Some(azurite) = Azurite::start().await else { return };
    let stranger = open_with(&azurite.location("backups"), &[(KEY.0, "d3Jvbmc=")]).unwrap();
    every_request_fails(&*stranger, "SN004").await;

    let missing = open_with(&azurite.location("other"), &[KEY]).unwrap();
    assert_eq!(missing.get("key", 10).await.unwrap_err().code(), "SN007");
    assert_eq!(missing.head("key").await.unwrap_err().code(), "SN007");
    assert_eq!(missing.list("", Depth::Children, None).await.unwrap_err().code(), "SN007");
    assert_eq!(missing.put_if_absent("key", Bytes::new()).await.unwrap_err().code(), "SN007");
}
