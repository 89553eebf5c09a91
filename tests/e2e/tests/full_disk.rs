//! A disk that is almost full refuses new invocations. When a write fails, the process ends, and
//! everything that was acknowledged is there once there is room.

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use e2e::random::Random;
use e2e::{Answer, Http, Program, wait};
use serde_json::Value;

use crate::app;

const CLIENTS: usize = 4;
/// The exit code of a node whose disk failed.
const EXIT_FATAL: i32 = 70;

struct Told {
    /// Idempotency keys and responses, in order.
    acknowledged: Vec<(String, i64)>,
    /// The key of the request whose outcome is unknown.
    open: String,
}

fn add(http: &Http, client: usize, key: &str) -> e2e::Sent {
    // Headers are stored in the log.
    let padding = Random::from_seed(client as u64).text(16_000);
    http.json(&format!("/Counter/full-{client}/add"), 1).header("x-padding", padding).key(key)
}

/// Writes until the node stops responding. The first client to notice sets `over`.
async fn fill(http: Http, client: usize, over: Arc<AtomicBool>) -> Told {
    let mut acknowledged: Vec<(String, i64)> = Vec::new();
    loop {
        let key = format!("f-{client}-{}", acknowledged.len());
        let was_over = over.load(Ordering::SeqCst);
        match add(&http, client, &key).answer().await {
            Ok(answer) if answer.status == 200 => {
                assert!(!was_over, "{key} was acknowledged after the failure");
                acknowledged.push((key, answer.json()));
            }
            Ok(Answer { status: 503 | 504, .. }) | Err(_) => {
                over.store(true, Ordering::SeqCst);
                return Told { acknowledged, open: key };
            }
            Ok(answer) => panic!("{key}: {} {}", answer.status, answer.text()),
        }
        assert!(acknowledged.len() < 50_000, "the disk does not become full");
    }
}

async fn fill_and_compare(program: &mut Program, make_room: impl FnOnce(&mut Program)) {
    let process = program.start();
    let over = Arc::new(AtomicBool::new(false));
    let clients = (0..CLIENTS).map(|client| tokio::spawn(fill(process.ingress.clone(), client, Arc::clone(&over))));
    let mut told = Vec::new();
    for client in clients.collect::<Vec<_>>() {
        told.push(client.await.unwrap());
    }
    let ended = process.ended();
    assert_eq!(ended.code, Some(EXIT_FATAL), "{ended:?}");
    assert!(ended.stderr.contains("exiting after a fatal error"), "{}", ended.stderr);
    assert!(!ended.stderr.contains("panicked"), "{}", ended.stderr);

    make_room(program);
    let process = program.start();
    for (client, Told { acknowledged, open }) in told.into_iter().enumerate() {
        let count = i64::try_from(acknowledged.len()).unwrap();
        assert!(count > 10, "client {client}: {count} are too few to tell anything");
        let value: i64 = process.ingress.get(&format!("/Counter/full-{client}/get")).ok().await;
        assert!(value == count || value == count + 1, "client {client}: {count} acknowledged, {value} found");
        for (key, result) in &acknowledged {
            let repeated: i64 = add(&process.ingress, client, key).ok().await;
            assert_eq!(repeated, *result, "{key}");
        }
        // After the retry, the request has taken effect exactly once.
        assert_eq!(add(&process.ingress, client, &open).ok::<i64>().await, count + 1);
        assert_eq!(process.ingress.get(&format!("/Counter/full-{client}/get")).ok::<i64>().await, count + 1);
    }
    let version: Value = process.admin.get("/version").ok().await;
    assert!(version["version"].is_string());
    process.stop();
}

#[tokio::test]
async fn file_size_limit_keeps_acknowledged_writes() {
    let mut program = Program::new(app("actors"));
    // The second start truncates the preallocated journals, so they grow from a small size.
    program.start().stop();
    program.start().stop();
    // 8 MiB in blocks of 512 bytes. Without the trap the signal would end the process before it sees the error.
    program.set_prelude(Some(r#"trap "" XFSZ; ulimit -f 16384"#));
    fill_and_compare(&mut program, |program| program.set_prelude(None)).await;
}

#[tokio::test]
async fn full_disk_keeps_acknowledged_writes() {
    let Some(disk) = SmallDisk::mount() else { return e2e::skip("mounting a tmpfs is not permitted") };
    let mut program = Program::new(app("actors")).env("ABIDE_DATA", disk.0.join("data").to_str().unwrap());
    program.set_env("ABIDE_STORAGE__RESERVE_BYTES", "0");
    fill_and_compare(&mut program, |_| disk.grow()).await;
}

async fn until_status(http: &Http, path: &str, status: u16) -> Answer {
    wait::until("the status changes", || async {
        let answer = http.json(path, 1).expect().await;
        if answer.status == status { Ok(answer) } else { Err(answer.text()) }
    })
    .await
}

#[tokio::test]
async fn full_disk_refuses_writes_allows_purges_and_starts_again() {
    let Some(disk) = SmallDisk::mount() else { return e2e::skip("mounting a tmpfs is not permitted") };
    let (data, other) = (disk.0.join("data"), disk.0.join("other"));
    let program = Program::new(app("actors")).env("ABIDE_DATA", data.to_str().unwrap());
    let process = program.start();
    let id = process.ingress.json("/Counter/kept/add/send", 7).expect().await.invocation();
    assert_eq!(process.ingress.get(&format!("/restate/invocation/{id}/attach")).ok::<i64>().await, 7);
    let ballast = || data.join("BALLAST").metadata().map_or(0, |file| file.len());
    wait::until("the ballast is allocated", || async { if ballast() > 0 { Ok(()) } else { Err(()) } }).await;

    std::fs::write(&other, vec![1; 8 << 20]).unwrap();
    assert_eq!(until_status(&process.ingress, "/Counter/probe/add", 507).await.field("abide_code"), "AB0507");
    assert_eq!(process.ingress.json("/Counter/kept/add/send", 1).expect().await.status, 507);
    assert_eq!(process.ingress.get("/Counter/kept/get").ok::<i64>().await, 7);
    let purged = process.admin.request("PATCH".parse().unwrap(), &format!("/invocations/{id}/purge")).expect().await;
    assert_eq!(purged.status, 200, "{}", purged.text());
    let metrics = process.admin.get("/metrics").expect().await.text();
    let free = metrics.lines().find_map(|line| line.strip_prefix("abide_disk_free_bytes ")).unwrap();
    assert!((1..12 << 20).contains(&free.parse::<u64>().unwrap()), "{free}");

    // Another program takes the rest, and a state edit is still allowed to write.
    std::fs::write(disk.0.join("rest"), vec![1; 8 << 20]).unwrap_err();
    let mut random = Random::from_seed(1);
    // Random white space still needs several blocks after compression.
    let value: Vec<u8> = (0..64 << 10).map(|_| random.one_of(b" \t\r\n")).chain(*b"1").collect();
    let edit = serde_json::json!({ "object_key": "probe", "new_state": { "value": value } });
    let _ = process.admin.json("/services/Counter/state", edit).answer().await;
    assert_eq!(process.ended().code, Some(EXIT_FATAL));
    let note = std::fs::read_to_string(data.join("DISK-SUSPECT")).unwrap();
    assert!(note.contains("the disk is full") && note.contains("No space left"), "{note}");

    std::fs::write(disk.0.join("more"), vec![1; 8 << 20]).unwrap_err();
    let process = program.start();
    assert!(!data.join("DISK-SUSPECT").exists());
    assert_eq!(process.ingress.json("/Counter/kept/add", 1).expect().await.status, 507);
    std::fs::remove_file(other).unwrap();
    assert_eq!(until_status(&process.ingress, "/Counter/kept/add", 200).await.json::<i64>(), 8);
    process.stop();
}

/// A file system in memory.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount() -> Option<Self> {
        let at = tempfile::tempdir().unwrap().keep();
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", "size=12m", "tmpfs"]).arg(&at).output();
        let disk = Self(at);
        mounted.is_ok_and(|mounted| mounted.status.success()).then_some(disk)
    }

    fn grow(&self) {
        let grown = Command::new("mount").args(["-o", "remount,size=200m"]).arg(&self.0).status().unwrap();
        assert!(grown.success());
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily, because a failed test's process may still be exiting. Errors are harmless.
        let _ = Command::new("umount").arg("-l").arg(&self.0).output();
        let _ = std::fs::remove_dir(&self.0);
    }
}
