//! Encrypted locations and their keys.

use std::{fs, os::unix::fs::PermissionsExt as _, path::PathBuf, sync::Arc, time::Duration};

use abide_snapshot::{
    BackupKeyFile, MemoryStore, ObjectStore, Repository, SealedStore, StoreError, Timeline, store::REPOSITORY_KEY,
};
use bytes::Bytes;
use futures_util::future::join_all;
use tempfile::TempDir;

use crate::common::{Fate, Faulty, P3, create, read, repository, rows};

const DIGITS: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";

pub(crate) struct TestKey(TempDir);

impl TestKey {
    pub(crate) fn new() -> Self {
        let key = Self(TempDir::new().unwrap());
        key.file().create().unwrap();
        key
    }

    fn with(content: impl AsRef<[u8]>) -> Self {
        let key = Self(TempDir::new().unwrap());
        fs::write(key.path(), content).unwrap();
        key
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("backup.key")
    }

    fn text(&self) -> String {
        fs::read_to_string(self.path()).unwrap()
    }

    pub(crate) fn file(&self) -> BackupKeyFile {
        BackupKeyFile::new(self.path())
    }
}

async fn open(memory: &MemoryStore, key: Option<&TestKey>) -> Result<Arc<dyn ObjectStore>, StoreError> {
    SealedStore::open(Arc::new(memory.clone()), key.map(TestKey::file)).await
}

async fn refusal(memory: &MemoryStore, key: Option<&TestKey>) -> &'static str {
    open(memory, key).await.err().unwrap().code()
}

/// Returns a location with one snapshot, and the repository that wrote it.
async fn saved(key: Option<&TestKey>) -> (MemoryStore, Repository) {
    let memory = MemoryStore::new();
    let repository = repository(&open(&memory, key).await.unwrap()).await;
    create(&repository, 1, rows(60, 0)).await.unwrap();
    (memory, repository)
}

async fn assert_restores(memory: &MemoryStore, key: &TestKey) {
    let repository = Repository::open(open(memory, Some(key)).await.unwrap(), "c1").await.unwrap();
    let latest = repository.latest(P3).await.unwrap().unwrap();
    assert!(latest.skipped.is_empty(), "{:?}", latest.skipped);
    assert_eq!(read(&repository, &latest.manifest).await.unwrap(), rows(60, 0));
}

fn contents(memory: &MemoryStore) -> Vec<Bytes> {
    memory.keys().iter().map(|name| memory.content(name).unwrap()).collect()
}

#[tokio::test]
async fn snapshot_with_key_shows_no_marker() {
    let shows = |memory: &MemoryStore, marker: &str| {
        let has_marker = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains(marker);
        contents(memory).iter().any(|stored| {
            let mut unpacked = (0..stored.len()).filter_map(|start| zstd::decode_all(&stored[start..]).ok());
            has_marker(stored) || unpacked.any(|bytes| has_marker(&bytes))
        })
    };
    let key = TestKey::new();
    let (plain, _) = saved(None).await;
    let (sealed, repository) = saved(Some(&key)).await;
    for marker in ["value 42 of generation", "key 000000"] {
        assert!(shows(&plain, marker) && !shows(&sealed, marker), "{marker}");
    }
    assert_eq!(create(&repository, 2, rows(60, 0)).await.unwrap().uploaded_parts, 0);
    assert_restores(&sealed, &key).await;
}

/// The ciphertexts come from OpenSSL, so this also checks the construction.
#[tokio::test]
async fn stored_form_of_another_implementation_opens() {
    const WRAPPED: &str =
        "37d1006447d8ca01685c93d1d84cd160ca4f54731b299f2f937c6602cc94e01fc0069ceecc9c3b241c1dee1bf9c73e57";
    let stored = |salt: u8, hex: &str| {
        let body = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap());
        b"\x02ABE".iter().copied().chain([salt; 32]).chain(body).collect::<Vec<_>>()
    };
    let message = [vec![18, 84], stored(1, WRAPPED)].concat();
    let memory = MemoryStore::new();
    memory.overwrite(REPOSITORY_KEY, [&[1][..], blake3::hash(&message).as_bytes(), &message].concat());
    memory.overwrite("c1/a", stored(2, "fa6d718a103c1e34471eec09f18dac07472dc6b9a6b86d"));
    let store = open(&memory, Some(&TestKey::with(DIGITS))).await.unwrap();
    assert_eq!(store.get("c1/a", 7).await.unwrap().bytes, "content");
}

#[tokio::test]
async fn object_written_twice_differs() {
    let key = TestKey::new();
    let store = open(&MemoryStore::new(), Some(&key)).await.unwrap();
    assert_ne!(store.put("a", "same".into()).await.unwrap(), store.put("a", "same".into()).await.unwrap());
}

#[tokio::test]
async fn object_flipped_cut_swapped_or_plain_is_refused() {
    let key = TestKey::new();
    let (memory, _) = saved(Some(&key)).await;
    let (elsewhere, _) = saved(Some(&key)).await;
    let (plain, _) = saved(None).await;
    let store = open(&memory, Some(&key)).await.unwrap();
    for name in memory.keys() {
        let sound = memory.content(&name).unwrap();
        let mut forged: Vec<_> = contents(&memory).into_iter().filter(|other| *other != sound).collect();
        forged.extend(elsewhere.content(&name).into_iter().chain(plain.content(&name)));
        for at in 0..sound.len() {
            let mut flipped = sound.to_vec();
            flipped[at] ^= 1;
            forged.extend([flipped.into(), sound.slice(..at)]);
        }
        for bytes in forged {
            memory.overwrite(&name, bytes);
            if name == REPOSITORY_KEY {
                assert_eq!(store.delete("c1/cluster").await.unwrap_err().code(), "SN034");
            } else {
                assert_eq!(store.get(&name, u64::MAX).await.unwrap_err().code(), "SN035", "{name}");
            }
        }
        memory.overwrite(&name, sound);
    }
    assert_restores(&memory, &key).await;
}

#[tokio::test]
async fn damaged_pointer_and_parts_next_snapshot_repairs_them() {
    let key = TestKey::new();
    let (memory, repository) = saved(Some(&key)).await;
    let id = repository.pointed(P3).await.unwrap().unwrap();
    for name in memory.keys().iter().filter(|name| name.contains("/parts/") || name.ends_with("/latest")) {
        memory.overwrite(name, vec![0; memory.content(name).unwrap().len()]);
    }
    assert!(!repository.verify(id, true).await.unwrap().is_sound());
    create(&repository, 2, rows(60, 0)).await.unwrap();
    assert_restores(&memory, &key).await;
}

#[tokio::test]
async fn head_written_without_the_key_is_ignored_and_replaced() {
    let key = TestKey::new();
    let (memory, repository) = saved(Some(&key)).await;
    let timeline = |number| Timeline { number, ..Timeline::default() };
    memory.overwrite("c1/head", timeline(9).to_stored());
    assert_eq!(repository.timeline().await.unwrap(), None);
    repository.claim(&timeline(1)).await.unwrap();
    assert_eq!(repository.timeline().await.unwrap(), Some(timeline(1)));
}

#[tokio::test]
async fn location_with_unfitting_key_is_refused() {
    let key = TestKey::new();
    let (sealed, _) = saved(Some(&key)).await;
    assert_eq!(refusal(&sealed, None).await, "SN031");
    assert_eq!(refusal(&sealed, Some(&TestKey::new())).await, "SN032");
    let (plain, _) = saved(None).await;
    assert_eq!(refusal(&plain, Some(&key)).await, "SN033");
    assert_eq!(SealedStore::rotate(&plain, None, &key.file()).await.unwrap_err().code(), "SN033");
    // Builds without encryption open the bare store.
    let before = contents(&sealed);
    assert_eq!(Repository::open_or_create(Arc::new(sealed.clone()), "c1", 8).await.err().unwrap().code(), "SN017");
    assert_eq!(contents(&sealed), before);
}

#[tokio::test]
async fn access_limited_to_the_cluster_serves_only_plain_backups() {
    let limited = |memory: &MemoryStore, key: Option<BackupKeyFile>| {
        let faulty = Faulty::new(memory.clone());
        faulty.set_rule(|_, name| if name.starts_with("c1/") { Fate::Done } else { Fate::Denied });
        SealedStore::open(Arc::new(faulty), key)
    };
    let (plain, _) = saved(None).await;
    let running = repository(&limited(&plain, None).await.unwrap()).await;
    create(&running, 2, rows(60, 0)).await.unwrap();
    assert_eq!(running.collect(P3, 1, Duration::ZERO, 1 << 40).await.unwrap().removed.len(), 1);

    let key = TestKey::new();
    let (sealed, _) = saved(Some(&key)).await;
    let before = contents(&sealed);
    assert_eq!(limited(&sealed, Some(key.file())).await.err().unwrap().code(), "SN004");
    let keyless = limited(&sealed, None).await.unwrap();
    assert_eq!(Repository::open_or_create(keyless, "c1", 8).await.err().unwrap().code(), "SN004");
    assert_eq!(contents(&sealed), before);
}

#[tokio::test]
async fn location_claimed_after_opening_refuses_the_other_kind() {
    let key = TestKey::new();
    for (first, second, code) in [(Some(&key), None, "SN031"), (None, Some(&key), "SN033")] {
        let memory = MemoryStore::new();
        let late = open(&memory, second).await.unwrap();
        assert!(memory.keys().is_empty());
        repository(&open(&memory, first).await.unwrap()).await;
        let before = contents(&memory);
        assert_eq!(late.put("c2/part", "data".into()).await.unwrap_err().code(), code);
        assert_eq!(late.get("c1/cluster", 4096).await.unwrap_err().code(), code);
        assert_eq!(late.delete("c1/cluster").await.unwrap_err().code(), code);
        assert_eq!(contents(&memory), before);
    }
}

#[tokio::test]
async fn repository_key_created_by_another_node_at_any_step_is_adopted() {
    let key = TestKey::new();
    let (winner, _) = saved(Some(&key)).await;
    // The fifth request of a node creates the key.
    for step in 1..=5 {
        let faulty = Faulty::new(MemoryStore::new());
        let (source, target) = (winner.clone(), faulty.memory.clone());
        let mut requests = 0;
        faulty.set_rule(move |_, _| {
            requests += 1;
            if requests == step {
                source.keys().iter().for_each(|name| target.overwrite(name, source.content(name).unwrap()));
            }
            Fate::Done
        });
        let store = SealedStore::open(Arc::new(faulty.clone()), Some(key.file())).await.unwrap();
        create(&repository(&store).await, 2, rows(60, 0)).await.unwrap();
        assert_eq!(faulty.memory.content(REPOSITORY_KEY), winner.content(REPOSITORY_KEY));
        assert_restores(&faulty.memory, &key).await;
    }
}

#[tokio::test]
async fn first_writes_of_one_node_at_once_share_a_key() {
    let key = TestKey::new();
    let faulty = Faulty::new(MemoryStore::new());
    let writer = SealedStore::open(Arc::new(faulty.clone()), Some(key.file())).await.unwrap();
    let names = ["a", "b", "c", "d"];
    join_all(names.map(|name| writer.put(name, name.into()))).await;
    let reader = open(&faulty.memory, Some(&key)).await.unwrap();
    for name in names {
        assert_eq!(reader.get(name, 1).await.unwrap().bytes, name);
    }
}

#[tokio::test]
async fn repository_key_lost_only_a_running_node_writes_it_again() {
    let key = TestKey::new();
    let (memory, running) = saved(Some(&key)).await;
    memory.remove(REPOSITORY_KEY);
    assert_eq!(refusal(&memory, Some(&key)).await, "SN034");
    assert_eq!(Repository::clusters(&*open(&memory, None).await.unwrap()).await.unwrap_err().code(), "SN034");
    create(&running, 2, rows(60, 0)).await.unwrap();
    assert_restores(&memory, &key).await;
}

#[tokio::test]
async fn rotation_node_without_new_key_changes_nothing_until_it_has_it() {
    let old = TestKey::new();
    let new = TestKey::new();
    let (memory, running) = saved(Some(&old)).await;
    create(&running, 2, rows(60, 0)).await.unwrap();
    assert_eq!(SealedStore::rotate(&memory, None, &new.file()).await.unwrap_err().code(), "SN031");
    for _ in 0..2 {
        SealedStore::rotate(&memory, Some(&old.file()), &new.file()).await.unwrap();
    }
    assert_eq!(refusal(&memory, Some(&old)).await, "SN032");
    assert_restores(&memory, &new).await;

    let before = contents(&memory);
    let collect = || running.collect(P3, 1, Duration::ZERO, 1 << 40);
    assert_eq!(create(&running, 3, rows(60, 1)).await.unwrap_err().code(), "SN032");
    assert_eq!(collect().await.unwrap_err().code(), "SN032");
    assert_eq!(contents(&memory), before);

    fs::write(old.path(), old.text() + &new.text()).unwrap();
    assert_eq!(collect().await.unwrap().removed.len(), 1);
    assert_eq!(SealedStore::rotate(&memory, None, &old.file()).await.unwrap_err().code(), "SN030");
    assert_restores(&memory, &new).await;
}

#[test]
fn key_file_created_is_private_and_never_replaced() {
    let key = TestKey::new();
    let text = key.text();
    assert_eq!(key.path().metadata().unwrap().permissions().mode() & 0o777, 0o600);
    key.file().create().unwrap_err();
    assert_eq!(key.text(), text);
}

#[test]
fn key_file_saved_by_any_editor_has_the_same_key() {
    let ids = TestKey::with(DIGITS).file().ids().unwrap();
    for text in ["\u{feff}KEY\r\n", "# ä\rKEY\r", "\n \"KEY\"\t# note\n\n", "# a\n\u{feff}KEY# b"] {
        for digits in [DIGITS, &DIGITS.to_uppercase()] {
            let text = text.replace("KEY", digits);
            let utf16: Vec<_> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
            assert_eq!(TestKey::with(&text).file().ids().unwrap(), ids);
            assert_eq!(TestKey::with(utf16).file().ids().unwrap(), ids);
        }
    }
}

#[test]
fn key_file_invalid_names_the_cause_but_not_the_key() {
    let check = |file: BackupKeyFile, cause: &str| {
        let error = file.ids().unwrap_err();
        assert!(error.to_string().contains(cause) && !format!("{error:?}").contains(&DIGITS[8..24]), "{error}");
    };
    check(TestKey::with("# empty").file(), "has no key");
    check(TestKey::with(format!("#\r\n{}", &DIGITS[1..])).file(), "63 digits in line 2");
    check(TestKey::with(format!("key={DIGITS}")).file(), "characters other than");
    check(TestKey::with([0x80; 32]).file(), "not UTF-8");
    check(BackupKeyFile::new(TempDir::new().unwrap().path()), "not a regular file");
    check(BackupKeyFile::new(DIGITS), "looks like a key");
    check(BackupKeyFile::new(format!("{}==", "Zx/+".repeat(21))), "looks like a key");
}
