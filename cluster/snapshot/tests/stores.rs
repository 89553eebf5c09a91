//! The conformance suite for all object stores.

mod azurite;
mod cloud;

use std::{os::unix::fs::PermissionsExt, path::PathBuf, sync::Arc, time::Duration};

use abide_snapshot::{
    Depth, FolderStore, Location, MemoryStore, ObjectStore, RetryingStore, S3Credentials, SealedStore, StoreError,
    StoreRetryPolicy, Tag,
    store::{open, probe_conditions},
};
use bytes::Bytes;
use futures_util::future::join_all;
use tempfile::TempDir;
use test_s3::{Fault, TestS3};

use crate::common::{Fate, Faulty};

fn quick() -> StoreRetryPolicy {
    StoreRetryPolicy {
        attempts: 4,
        attempt_timeout: Duration::from_secs(60),
        pause: Duration::from_millis(1),
        pause_max: Duration::from_millis(5),
    }
}

fn once() -> StoreRetryPolicy {
    StoreRetryPolicy { attempts: 1, ..quick() }
}

fn credentials() -> S3Credentials {
    S3Credentials::Static {
        access_key_id: test_s3::ACCESS_KEY_ID.into(),
        secret_access_key: test_s3::SECRET_ACCESS_KEY.into(),
        session_token: None,
    }
}

async fn s3_store(s3: &TestS3, policy: StoreRetryPolicy) -> Arc<dyn ObjectStore> {
    let location: Location = s3.location("a/prefix").parse().unwrap();
    open(&location, credentials(), policy).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_conforms() {
    conforms(Arc::new(MemoryStore::new())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn folder_conforms() {
    let dir = TempDir::new().unwrap();
    let location: Location = format!("file://{}/a/b", dir.path().display()).parse().unwrap();
    conforms(open(&location, S3Credentials::Chain, quick()).await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bucket_conforms() {
    let s3 = TestS3::start();
    conforms(s3_store(&s3, quick()).await).await;
    assert!(s3.keys().iter().all(|key| key.starts_with("a/prefix/")), "{:?}", s3.keys());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sealed_store_with_or_without_key_conforms() {
    let key = crate::sealed::TestKey::new();
    for key_file in [Some(key.file()), None] {
        conforms(SealedStore::open(Arc::new(MemoryStore::new()), key_file).await.unwrap()).await;
    }
}

/// Lost requests and lost responses are invisible to the caller.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retries_conform() {
    for fate in [Fate::Lost, Fate::AnswerLost] {
        let faulty = Faulty::new(MemoryStore::new());
        let mut number = 0u32;
        faulty.set_rule(move |_, _| {
            number += 1;
            if number.is_multiple_of(3) { fate } else { Fate::Done }
        });
        let policy = StoreRetryPolicy { attempts: 20, ..quick() };
        conforms_but_races(&*Arc::new(RetryingStore::new(Arc::new(faulty), policy))).await;
    }
}

async fn conforms(store: Arc<dyn ObjectStore>) {
    conforms_but_races(&*store).await;
    one_wins(store).await;
}

async fn conforms_but_races(store: &dyn ObjectStore) {
    let bytes = |text: &'static str| Bytes::from_static(text.as_bytes());
    let code = |error: StoreError| error.code();

    // Missing objects.
    assert_eq!(code(store.get("a/b", 10).await.unwrap_err()), "SN001");
    assert_eq!(code(store.head("a/b").await.unwrap_err()), "SN001");
    store.delete("a/b").await.unwrap();
    assert_eq!(code(store.put_if_match("a/b", bytes("x"), &Tag("\"0\"".into())).await.unwrap_err()), "SN002");
    assert_eq!(store.list("", Depth::All, None).await.unwrap().objects.len(), 0);
    assert_eq!(store.list("a/", Depth::Children, None).await.unwrap(), abide_snapshot::ObjectPage::default());

    // Unconditional writes.
    store.put("a/b", bytes("one")).await.unwrap();
    let one = store.get("a/b", 3).await.unwrap();
    assert_eq!(one.bytes, "one");
    assert_eq!(code(store.get("a/b", 2).await.unwrap_err()), "SN006");
    store.put("a/b", bytes("twelve")).await.unwrap();
    let info = store.head("a/b").await.unwrap();
    assert_eq!((info.key.as_str(), info.bytes), ("a/b", 6));
    store.put("a/empty", Bytes::new()).await.unwrap();
    assert_eq!(store.get("a/empty", 0).await.unwrap().bytes, "");

    // Writes under conditions.
    assert_eq!(code(store.put_if_absent("a/b", bytes("x")).await.unwrap_err()), "SN002");
    assert_eq!(code(store.put_if_match("a/b", bytes("x"), &one.tag).await.unwrap_err()), "SN002");
    assert_eq!(store.get("a/b", 10).await.unwrap().bytes, "twelve");
    let twelve = store.get("a/b", 10).await.unwrap();
    store.put_if_match("a/b", bytes("three"), &twelve.tag).await.unwrap();
    assert_eq!(code(store.put_if_match("a/b", bytes("x"), &twelve.tag).await.unwrap_err()), "SN002");
    assert_eq!(store.get("a/b", 10).await.unwrap().bytes, "three");
    store.put_if_absent("a/c", bytes("new")).await.unwrap();
    assert_eq!(store.get("a/c", 10).await.unwrap().bytes, "new");
    probe_conditions(store, "probe").await.unwrap();
    probe_conditions(store, "probe").await.unwrap();
    store.delete("probe").await.unwrap();

    // Removal.
    store.delete("a/c").await.unwrap();
    assert_eq!(code(store.get("a/c", 10).await.unwrap_err()), "SN001");

    // Invalid keys.
    for key in ["", "/a", "../a", "a/../b", ".lock", "a/.tmp", "a b", "a/"] {
        assert_eq!(code(store.put(key, bytes("x")).await.unwrap_err()), "SN007", "{key}");
        assert_eq!(code(store.put_if_absent(key, bytes("x")).await.unwrap_err()), "SN007", "{key}");
        assert_eq!(code(store.get(key, 10).await.unwrap_err()), "SN007", "{key}");
        assert_eq!(code(store.head(key).await.unwrap_err()), "SN007", "{key}");
        assert_eq!(code(store.delete(key).await.unwrap_err()), "SN007", "{key}");
    }
    assert_eq!(code(store.list("a", Depth::All, None).await.unwrap_err()), "SN007");

    // Large content.
    let large: Bytes = (0..3_000_000u32).map(|number| number.to_le_bytes()[1]).collect();
    store.put("large", large.clone()).await.unwrap();
    assert_eq!(store.get("large", large.len() as u64).await.unwrap().bytes, large);
    store.delete("large").await.unwrap();

    lists(store).await;
}

async fn lists(store: &dyn ObjectStore) {
    let mut expected = Vec::new();
    for folder in 0..60 {
        for object in 0..3 {
            let key = format!("many/f{folder:02}/o{object}");
            store.put(&key, Bytes::from_static(b"12345")).await.unwrap();
            expected.push(key);
        }
    }
    // Sorts between the folders `f05` and `f06`, and is not in `f05`.
    store.put("many/f05-", Bytes::from_static(b"1")).await.unwrap();
    expected.push("many/f05-".into());
    expected.sort();
    let (all, folders) = list(store, "many/", Depth::All).await;
    assert_eq!(all, expected);
    assert_eq!(folders, [""; 0]);
    let (children, folders) = list(store, "many/", Depth::Children).await;
    assert_eq!(children, ["many/f05-"]);
    assert_eq!(folders, (0..60).map(|folder| format!("f{folder:02}")).collect::<Vec<_>>());
    let (one, _) = list(store, "many/f05/", Depth::All).await;
    assert_eq!(one, ["many/f05/o0", "many/f05/o1", "many/f05/o2"]);
    for object in 0..3 {
        store.delete(&format!("many/f00/o{object}")).await.unwrap();
    }
    let (_, folders) = list(store, "many/", Depth::Children).await;
    assert_eq!(folders[0], "f01", "empty folders are not listed");
    let info = &store.list("many/f01/", Depth::All, None).await.unwrap().objects[0];
    assert_eq!(info.bytes, 5);
}

async fn list(store: &dyn ObjectStore, prefix: &str, depth: Depth) -> (Vec<String>, Vec<String>) {
    let mut keys = Vec::new();
    let mut folders = Vec::new();
    let mut next = None;
    loop {
        let page = store.list(prefix, depth, next.as_deref()).await.unwrap();
        keys.extend(page.objects.into_iter().map(|object| object.key));
        folders.extend(page.folders);
        next = page.next;
        if next.is_none() {
            return (keys, folders);
        }
    }
}

/// Exactly one of several writers with the same condition wins, and its value is stored.
async fn one_wins(store: Arc<dyn ObjectStore>) {
    let mut expected = None;
    for round in 0..10 {
        let tag = match expected {
            None => None,
            Some(_) => Some(store.get("race", 100).await.unwrap().tag),
        };
        let writers = (0..8).map(|writer| {
            let store = Arc::clone(&store);
            let tag = tag.clone();
            tokio::spawn(async move {
                let bytes = Bytes::from(format!("round {round} writer {writer}"));
                let result = match &tag {
                    None => store.put_if_absent("race", bytes.clone()).await,
                    Some(tag) => store.put_if_match("race", bytes.clone(), tag).await,
                };
                match result {
                    Ok(_) => Some(bytes),
                    Err(StoreError::PreconditionFailed { .. }) => None,
                    Err(error) => panic!("{error}"),
                }
            })
        });
        let winners: Vec<_> = join_all(writers).await.into_iter().filter_map(Result::unwrap).collect();
        assert_eq!(winners.len(), 1, "{winners:?}");
        assert_eq!(store.get("race", 100).await.unwrap().bytes, winners[0]);
        expected = Some(winners);
    }
}

#[tokio::test]
async fn folder_open_removes_interrupted_writes() {
    let dir = TempDir::new().unwrap();
    let store = FolderStore::open(dir.path()).await.unwrap();
    store.put("a/b", Bytes::from_static(b"x")).await.unwrap();
    let left = dir.path().join(".tmp/1-left");
    let written = dir.path().join(".tmp/2-written");
    std::fs::write(&left, "half").unwrap();
    std::fs::write(&written, "half").unwrap();
    let file = std::fs::File::open(&written).unwrap();
    file.lock().unwrap();
    let again = FolderStore::open(dir.path()).await.unwrap();
    assert!(!left.exists(), "an abandoned file is removed");
    assert!(written.exists(), "a locked file stays");
    assert_eq!(again.get("a/b", 1).await.unwrap().bytes, "x");
    let files: Vec<PathBuf> =
        std::fs::read_dir(dir.path().join(".tmp")).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert_eq!(files, [written]);
}

#[tokio::test]
async fn folder_reads_create_nothing() {
    let dir = TempDir::new().unwrap();
    for root in [dir.path(), &dir.path().join("missing")] {
        let store = FolderStore::open(root).await.unwrap();
        store.list("", Depth::All, None).await.unwrap();
        assert_eq!(store.get("a", 1).await.unwrap_err().code(), "SN001");
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn folder_removed_while_open_fails_writes() {
    let dir = TempDir::new().unwrap();
    let first = FolderStore::open(dir.path()).await.unwrap();
    first.put("a", Bytes::new()).await.unwrap();
    let second = FolderStore::open(dir.path()).await.unwrap();
    std::fs::remove_dir_all(dir.path()).unwrap();
    for store in [first, second] {
        assert_eq!(store.put("b", Bytes::new()).await.unwrap_err().code(), "SN003");
    }
}

/// Other accounts on the machine must not be able to read the objects.
#[tokio::test]
async fn new_folder_is_private() {
    let dir = TempDir::new().unwrap();
    let store = FolderStore::open(&dir.path().join("a/b")).await.unwrap();
    store.put("c/d", Bytes::from_static(b"x")).await.unwrap();
    for made in ["a", "a/b", "a/b/c"] {
        let mode = std::fs::metadata(dir.path().join(made)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700, "{made}");
    }
}

#[tokio::test]
async fn folder_path_conflict_is_reported() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("file");
    std::fs::write(&file, "").unwrap();
    assert!(FolderStore::open(&file).await.is_err());
    let store = FolderStore::open(dir.path()).await.unwrap();
    store.put("a", Bytes::new()).await.unwrap();
    assert_eq!(store.put("a/b", Bytes::new()).await.unwrap_err().code(), "SN007");
    assert_eq!(store.get("a/b", 10).await.unwrap_err().code(), "SN001");
}

#[tokio::test]
async fn bucket_faults_map_to_error_codes() {
    let s3 = TestS3::start();
    let store = s3_store(&s3, once()).await;
    s3.put_object("a/prefix/key", "content");
    for (fault, code) in [(Fault::Refused, "SN003"), (Fault::Unavailable, "SN003"), (Fault::Denied, "SN004")] {
        s3.set_fault(Some(fault));
        assert_eq!(store.get("key", 10).await.unwrap_err().code(), code, "{fault:?}");
        assert_eq!(store.put("key", Bytes::new()).await.unwrap_err().code(), code, "{fault:?}");
        assert_eq!(store.head("key").await.unwrap_err().code(), code, "{fault:?}");
        assert_eq!(store.list("", Depth::All, None).await.unwrap_err().code(), code, "{fault:?}");
        assert_eq!(store.delete("key").await.unwrap_err().code(), code, "{fault:?}");
    }
    s3.set_fault(Some(Fault::BrokenGets));
    assert_eq!(store.get("key", 10).await.unwrap_err().code(), "SN003");
    s3.set_fault(Some(Fault::LostPuts));
    assert_eq!(store.put("key2", Bytes::from_static(b"x")).await.unwrap_err().code(), "SN003");
    s3.set_fault(None);
    assert_eq!(store.get("key2", 1).await.unwrap().bytes, "x", "it was written");

    let policy = StoreRetryPolicy { attempt_timeout: Duration::from_millis(50), ..once() };
    let impatient = s3_store(&s3, policy).await;
    s3.set_fault(Some(Fault::Slow(Duration::from_secs(60))));
    let error = impatient.get("key", 10).await.unwrap_err();
    assert!(error.to_string().contains("no answer within 50ms"), "{error}");
    s3.set_fault(None);

    let location = s3.location("").replace("//bucket/", "//other-bucket/");
    let other = open(&location.parse().unwrap(), credentials(), once()).await.unwrap();
    assert_eq!(other.get("key", 10).await.unwrap_err().code(), "SN007");
    let credentials = S3Credentials::Static {
        access_key_id: test_s3::ACCESS_KEY_ID.into(),
        secret_access_key: "hunter2".into(),
        session_token: None,
    };
    let stranger = open(&s3.location("").parse().unwrap(), credentials, once()).await.unwrap();
    let error = stranger.get("key", 10).await.unwrap_err();
    assert_eq!(error.code(), "SN004");
    assert!(!format!("{error} {error:?}").contains("hunter2"));
    drop(s3);
    assert_eq!(store.get("key", 10).await.unwrap_err().code(), "SN003", "nobody listens");
}

/// Clock skew on either side prevents neither snapshots nor restores.
#[tokio::test]
async fn bucket_with_clock_skew_is_usable() {
    const MINUTES: i64 = 60;
    let uses = async |s3: &TestS3, store: &dyn ObjectStore, what: &str| {
        // A response to HEAD has no body with the reason.
        s3.put_object("a/prefix/key", "content");
        assert_eq!(store.head("key").await.unwrap().bytes, 7, "{what}");
        assert_eq!(store.get("key", 10).await.unwrap().bytes, "content", "{what}");
        store.put("key", Bytes::from_static(b"new")).await.unwrap();
        assert_eq!(list(store, "", Depth::All).await.0, ["key"], "{what}");
        store.delete("key").await.unwrap();
        assert_eq!(s3.keys(), [""; 0], "{what}");
    };
    for ahead in [20 * MINUTES, -20 * MINUTES, 2_000_000 * MINUTES] {
        let s3 = TestS3::start();
        s3.set_clock(ahead);
        let store = s3_store(&s3, once()).await;
        uses(&s3, &*store, "the clocks differ").await;
        s3.set_fault(Some(Fault::Denied));
        assert_eq!(store.head("key").await.unwrap_err().code(), "SN004", "a refusal stays one");
        s3.set_fault(None);
        uses(&s3, &*store, "after a refusal").await;
        s3.set_clock(0);
        uses(&s3, &*store, "the clock is right again").await;
    }
    let s3 = TestS3::start();
    s3.set_date_of_answers(20 * MINUTES);
    let store = s3_store(&s3, once()).await;
    uses(&s3, &*store, "a proxy dates the answers").await;
    s3.set_fault(Some(Fault::Denied));
    assert_eq!(store.head("key").await.unwrap_err().code(), "SN004");
    s3.set_fault(None);
    uses(&s3, &*store, "a proxy dates the answers, after a refusal").await;
}

/// The TLS client must work without a globally installed crypto provider.
#[tokio::test]
async fn tls_bucket_unreachable_is_unavailable() {
    let location: Location = "s3://bucket?endpoint=https://127.0.0.1:1&path_style=true".parse().unwrap();
    let store = open(&location, credentials(), once()).await.unwrap();
    assert_eq!(store.get("key", 10).await.unwrap_err().code(), "SN003");
    let plain = TestS3::start();
    let location = format!("s3://bucket?endpoint={}&path_style=true", plain.endpoint().replace("http", "https"));
    let store = open(&location.parse().unwrap(), credentials(), once()).await.unwrap();
    assert_eq!(store.get("key", 10).await.unwrap_err().code(), "SN003");
    assert_eq!(plain.requests(), 0, "nothing was sent in the clear");
}

#[tokio::test]
async fn bucket_without_conditions_is_refused() {
    let s3 = TestS3::start();
    let store = s3_store(&s3, quick()).await;
    for fault in [Fault::NoConditions, Fault::IgnoredConditions] {
        s3.set_fault(Some(fault));
        let error = probe_conditions(&*store, "probe").await.unwrap_err();
        assert_eq!(error.code(), "SN005", "{error}");
    }
    s3.set_fault(Some(Fault::NoConditions));
    assert_eq!(store.put_if_absent("key", Bytes::new()).await.unwrap_err().code(), "SN005");
    assert!(s3.object("a/prefix/key").is_none(), "it was not written without the condition");
    s3.set_fault(None);
    probe_conditions(&*store, "probe").await.unwrap();
}

/// A retry recognizes its own write after a lost response and does not report a conflict.
#[tokio::test]
async fn retry_after_lost_response_recognizes_own_write() {
    let s3 = TestS3::start();
    let store = s3_store(&s3, quick()).await;
    for fault in [Fault::LostPuts, Fault::Refused, Fault::Unavailable] {
        let key = format!("{fault:?}");
        s3.set_fault_once(fault, 2);
        let one = Bytes::from_static(b"one");
        store.put_if_absent(&key, one.clone()).await.unwrap();
        let found = store.get(&key, 10).await.unwrap();
        assert_eq!(found.bytes, one);
        s3.set_fault_once(fault, 2);
        store.put_if_match(&key, Bytes::from_static(b"two"), &found.tag).await.unwrap();
        assert_eq!(store.get(&key, 10).await.unwrap().bytes, "two");
        s3.set_fault_once(fault, 1);
        let lost = store.put_if_match(&key, Bytes::from_static(b"three"), &found.tag).await.unwrap_err();
        assert_eq!(lost.code(), "SN002", "the answer is lost, and so is the race");
    }
}

#[tokio::test(start_paused = true)]
async fn retries_are_bounded() {
    let faulty = Faulty::new(MemoryStore::new());
    let count = Arc::new(std::sync::atomic::AtomicU32::new(0));
    let counter = Arc::clone(&count);
    faulty.set_rule(move |_, _| {
        counter.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        Fate::Lost
    });
    let store = RetryingStore::new(Arc::new(faulty.clone()), StoreRetryPolicy::default());
    let start = tokio::time::Instant::now();
    assert_eq!(store.get("key", 10).await.unwrap_err().code(), "SN003");
    assert_eq!(count.load(std::sync::atomic::Ordering::Relaxed), 6);
    assert!(start.elapsed() < Duration::from_secs(16));
    faulty.set_rule(|_, _| Fate::Done);
    assert_eq!(store.get("key", 10).await.unwrap_err().code(), "SN001", "permanent errors are not retried");
}
