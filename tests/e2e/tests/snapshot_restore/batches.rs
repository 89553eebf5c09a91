//! Batches, imports and the packed journals of eager flows, after a restore that loses their latest part.

use super::*;

/// Calls an eager flow for each of the first `count` operations, each with its own idempotency key.
async fn record(process: &Process, count: u64) -> Vec<Value> {
    let item = |operation: u64| {
        json!({
            "service": "Journal", "key": "j", "handler": "record_eagerly", "input": operation,
            "idempotencyKey": operation.to_string(),
        })
    };
    process.ingress.json("/restate/batch/call", (0..count).map(item).collect::<Vec<_>>()).ok().await
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_batch_runs_only_lost_items_and_an_import_asks_first() {
    let mut program = Program::new(app("register")).env("ABIDE_RETENTION__JOURNAL", "1h");
    let store = program.path("snapshots").display().to_string();
    program.set_env("ABIDE_SNAPSHOT__TO", &store);
    let input = program.path("lines");
    let import = |process: &Process, lines: &str, flags: &str| {
        fs::write(&input, lines).unwrap();
        Cli::new(ABIDE, process).run(&format!("call Register/r/increment --lines {} {flags}", input.display()))
    };
    let process = program.start();
    record(&process, 1).await;
    assert_eq!(import(&process, "1", "").code, 0);
    let first = process.ingress.json("/Journal/j/record_eagerly", 0).key("0").expect().await;
    let invocation = format!("/invocations/{}", first.header("x-restate-id"));
    let journal = process.admin.get(&invocation).ok::<Value>().await["journal"].take();
    assert!(journal.to_string().contains("second"), "{journal}");
    Cli::new(ABIDE, &process).ok("cluster snapshots create");
    process.kill();
    // Later snapshots go elsewhere, because the restore must lose this period.
    let later_store = program.path("later").display().to_string();
    program.set_env("ABIDE_SNAPSHOT__TO", later_store);
    let process = program.start();
    let before = record(&process, 2).await;
    assert_eq!(import(&process, "1\n2", "").code, 0);
    process.kill();

    program.set_env("ABIDE_SNAPSHOT__TO", &store);
    restore(&program, &store, &["--partitions", "16"]);
    let process = program.start();
    let after = record(&process, 2).await;
    assert_eq!(after[0], before[0]);
    assert_eq!(after[1]["output"]["operation"], 1);
    assert_ne!(after[1], before[1], "each execution of a step has its own result");
    assert_eq!(process.admin.get(&invocation).ok::<Value>().await["journal"], journal);

    let refused = import(&process, "1\n2\n3", "");
    assert!(refused.code == 2 && refused.stderr.contains("before a restore"), "{refused:?}");
    assert_eq!(import(&process, "1\n2\n3", "--yes").document["skipped"], 2);
    assert_eq!(process.ingress.post("/Register/r/whole").ok::<Value>().await["changes"], json!([1, 3]));
}
