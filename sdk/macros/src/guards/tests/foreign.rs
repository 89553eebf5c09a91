//! Clocks, random values, timers and tasks.

use super::{assert_accepted, assert_one_error, assert_refused, check_in_file, errors_of_helper, flow};

#[test]
fn clock_in_any_spelling_is_refused() {
    assert_refused(
        "cx.now()",
        &[
            ("", "Ok(std::time::SystemTime::now())"),
            ("", "Ok(::std::time::Instant::now())"),
            ("use std::time::SystemTime;", "let _ = SystemTime::now();"),
            ("use std::time::SystemTime as Wall;", "self.at = Wall::now();"),
            ("use super::*;", "let at = Utc::now(); cx.run(NAME, || send(at)).await"),
            ("use chrono::prelude::*;", "Ok(Local::now())"),
            ("use jiff::{Timestamp, Zoned};", "if Timestamp::now() > input.due { self.is_late = true; }"),
            ("", "use jiff::Zoned; Ok(Zoned::now())"),
            ("", "Ok(time::OffsetDateTime::now_utc())"),
            ("", "Ok(UNIX_EPOCH.elapsed())"),
            ("", r#"Ok(format!("order-{}", Utc::now()))"#),
            ("", r#"Ok(json!({ "order": { "at": [Utc::now()] } }))"#),
            ("", "Ok(vec![Utc::now(); 3])"),
            ("", "Ok(own_macro!(at => Utc::now()))"),
            ("", "let at = input.at.unwrap_or_else(Utc::now); cx.run(NAME, || send(at)).await"),
            ("", "store(input.at.unwrap_or_else(|| Utc::now()));"),
            ("", "let clock = Utc::now; store(clock());"),
            ("", "self.at = input.is_done.then(Utc::now);"),
            ("", r#"let at = Utc::now(); info!(%at); Ok(format!("{at}"))"#),
            ("", r#"let at = Utc::now(); cx.run(NAME, || async { Ok(println!("{at}")) }).await"#),
            ("", "let sent = cx.object::<Log>(KEY).add(Utc::now()).await?; info!(?sent);"),
            ("", "cx.join(async { self.at = Utc::now() }, other).await;"),
        ],
    );
}

#[test]
fn random_value_in_any_spelling_is_refused() {
    assert_refused(
        "cx.random()",
        &[
            ("", "Ok(rand::random::<u64>())"),
            ("use rand::random;", "Ok(random())"),
            ("use rand::{Rng, rng};", "Ok(rng().random_range(0..6))"),
            ("use rand::prelude::*;", "input.items.shuffle(&mut thread_rng());"),
            ("", "let mut dice = StdRng::from_os_rng(); Ok(dice.random())"),
            ("", "OsRng.fill_bytes(&mut secret);"),
            ("", "let mut source = OsRng; Ok(source.next_u64())"),
            ("", "Ok(fastrand::u32(..6))"),
            ("fn rand() {}", "Ok(rand::random())"),
        ],
    );
    assert_refused(
        "cx.random_u128()",
        &[
            ("", "Ok(uuid::Uuid::new_v4())"),
            ("use sqlx::types::Uuid;", "Ok(Uuid::now_v7().to_string())"),
            ("", "let ids: Vec<_> = (0..3).map(|_| Uuid::new_v4()).collect(); cx.run(NAME, || send(ids)).await"),
            ("", "let new_id = || Uuid::new_v4(); store(new_id());"),
            ("", "for id in repeat_with(Uuid::new_v4).take(3) { store(id); }"),
            ("use nanoid::nanoid;", "Ok(nanoid!())"),
        ],
    );
}

#[test]
fn tokio_timer_in_any_spelling_is_refused() {
    assert_refused(
        "cx.sleep(",
        &[
            ("", "tokio::time::sleep(SECOND).await;"),
            ("use tokio::time::{self, Duration};", "time::sleep(SECOND).await;"),
            ("use tokio::time::sleep as nap;", "nap(SECOND).await;"),
            ("use tokio::time::*;", "let pause = sleep(SECOND); pause.await;"),
            ("use tokio::time::sleep;", "cx.race(cx.signal(NAME), sleep(SECOND)).await;"),
            ("use tokio::time::sleep;", "futures::join!(sleep(SECOND), other);"),
            ("use tokio::time::sleep;", "tokio::select! { biased; a = signal => {} () = sleep(SECOND) => {} }"),
            (
                "use tokio::time::sleep;",
                "let mut all = vec![]; all.push(async { sleep(D).await }); cx.join_all(all).await;",
            ),
            ("", "let mut ticks = tokio::time::interval(SECOND); loop { ticks.tick().await; }"),
        ],
    );
    assert_refused(
        "cx.timeout(",
        &[
            ("", "Ok(tokio::time::timeout(SECOND, cx.signal::<bool>(NAME)).await.is_ok())"),
            ("use tokio::time::timeout;", "let timeout = timeout(SECOND, cx.run(NAME, send)); timeout.await;"),
            ("use tokio::time::timeout;", "assert!(timeout(SECOND, signal).await.is_ok());"),
            ("use tokio::time::timeout;", "cx.join_all(input.iter().map(|call| timeout(SECOND, call))).await;"),
        ],
    );
}

#[test]
fn select_or_spawn_in_any_spelling_is_refused() {
    let select = "select! { a = first => {} b = second => {} }";
    let cases =
        [("use tokio::select;", select), ("use futures::select;", select), ("", "tokio::select! { a = b => {} }")];
    assert_refused("cx.race(", &cases);
    assert_refused(
        "cx.join",
        &[
            ("", "tokio::spawn(async { tokio::time::sleep(SECOND).await });"),
            ("use tokio::task::spawn;", "let task = spawn(send()); cx.run(NAME, || task).await"),
            ("use tokio::task::JoinSet;", "let mut set = JoinSet::new(); set.spawn(send());"),
            ("use tokio::runtime::Handle;", "Handle::current().spawn(send());"),
        ],
    );
    assert_refused("cx.run_blocking(", &[("use tokio::task;", "task::spawn_blocking(render).await;")]);
}

#[test]
fn code_of_any_step_is_accepted() {
    let imports = "use tokio::time::{sleep, timeout};";
    let bodies = [
        "cx.run(NAME, || async { sleep(SECOND).await; Ok(Utc::now()) }).await",
        "cx.run(NAME, || sleep(SECOND).map(Ok)).retry(POLICY).await",
        "cx.run(NAME, async || { tokio::select! { a = tokio::spawn(work()) => Ok(a) } }).await",
        "cx.run_blocking(NAME, || Ok(Uuid::new_v4())).await",
        "cx.run_streaming(NAME, &mut self.log, Mark, |out| async move { out.push(Utc::now()) }).await",
        "cx.transact(NAME, &pool, async |tx| insert(tx, Uuid::new_v4()).await).await",
        "Flow::run(cx, NAME, || async { Ok(Utc::now()) }).await",
        "let action = || async { Ok(Utc::now()) }; cx.run(NAME, action).await",
        "let action = || Ok(Utc::now()); let same = action; cx.run_blocking(NAME, same).await",
        "let work = async { Ok(Utc::now()) }; cx.run(NAME, || work).await",
        "let request = timeout(SECOND, get()); cx.run(NAME, || async { Ok(request.await?) }).await",
        "let make = |n| async move { sleep(n).await }; let work = make(1); cx.run(NAME, || work).await",
        "let all = input.iter().map(|url| timeout(SECOND, get(url))); cx.run(NAME, || join_all(all)).await",
        "let mut all = vec![]; all.push(async { sleep(D).await }); cx.run(NAME, || join_all(all)).await",
        "cx.join_all(input.iter().map(|_| cx.run(NAME, || async { Ok(Utc::now()) }))).await",
        "for action in [|| Ok(Utc::now())] { cx.run_blocking(NAME, action).await?; }",
        "let mut source = OsRng; cx.run(NAME, || async move { Ok(source.next_u64()) }).await",
        "futures::join!(cx.run(NAME, || async { Ok(Utc::now()) }), other);",
    ];
    assert_accepted(&bodies.map(|body| (imports, body)));
}

#[test]
fn code_for_a_wrapper_of_steps_is_accepted() {
    let bodies = [
        "retried(cx, NAME, || async { Ok(Utc::now()) }).await",
        "step(cx, NAME, tokio::time::timeout(SECOND, get())).await",
        "self.step(cx, async { Ok(Utc::now()) }).await",
        "cx.traced(NAME, || async { Ok(Utc::now()) }).await",
        "cx.run(NAME, traced(|| async { Ok(Utc::now()) })).await",
        "async { Ok(Utc::now()) }.as_step(cx, NAME).await",
        "let mut saga = Saga::new(cx); saga.push(|| async { Ok(Utc::now()) }); saga.execute().await",
        "let step = |action| cx.run(NAME, action); step(|| async { Ok(Utc::now()) }).await",
        "step!(cx, NAME, { Ok(Utc::now()) })",
        "macro_rules! step { ($e:expr) => { cx.run(NAME, || async { $e }).await } } step!(Ok(Utc::now()))",
        "async fn stamp() -> Stamp { Ok(Utc::now()) } cx.run(NAME, stamp).await",
    ];
    assert_accepted(&bodies.map(|body| ("", body)));
}

#[test]
fn namesake_or_deterministic_use_is_accepted() {
    assert_accepted(&[
        ("fn now() {} async fn sleep() {} fn spawn() {}", "now(); sleep().await; spawn();"),
        ("use crate::waits::{sleep, timeout};", "timeout(SECOND, sleep(SECOND)).await;"),
        ("use crate::model::Timestamp;", "Ok(Timestamp::now())"),
        ("struct Instant;", "Ok(Instant::now())"),
        ("use crate::model::Instant;", "Ok(Instant::now(cx))"),
        ("mod time { pub async fn sleep() {} }", "time::sleep().await;"),
        ("use tokio::time::*; pub(crate) async fn sleep() {}", "sleep().await;"),
        (
            "use tokio::time::{sleep, timeout};",
            "let sleep = |d| cx.sleep(d); let timeout = SECOND; sleep(timeout).await;",
        ),
        ("use tokio::time::sleep;", "async fn sleep() {} sleep().await;"),
        ("", "self.clock.now(); self.pool.spawn(job); cx.timeout(SECOND, cx.sleep(HOUR)).await;"),
        ("macro_rules! select { ($($t:tt)*) => {} }", "select! { a = first => {} }"),
        ("use futures::select_biased as select;", "select! { a = first => {} }"),
        ("use futures::future::select; use tokio::select;", "select(first, second).await;"),
        ("", "futures::select_biased! { a = first => {} }"),
        ("", "tokio::select! { biased; a = first => {} }"),
        ("", "let mut dice = StdRng::seed_from_u64(cx.random()); Ok(dice.random())"),
        ("", "Ok((Uuid::from_u128(cx.random_u128()), fastrand::Rng::with_seed(cx.random()).u8(..)))"),
    ]);
}

#[test]
fn time_that_is_only_logged_is_accepted() {
    let bodies = [
        r#"tracing::info!(at = %Utc::now(), "ordered");"#,
        r#"let start = Instant::now(); work().await; info!(took = ?start.elapsed(), "done");"#,
        r#"let start = Instant::now(); let took = Instant::now().duration_since(start); println!("{took:?}");"#,
        r#"let start = Instant::now(); histogram!("seconds").record(start.elapsed().as_secs_f64());"#,
        r#"let start = Instant::now(); if start.elapsed() > SECOND { warn!("slow"); }"#,
    ];
    assert_accepted(&bodies.map(|body| ("", body)));
}

#[test]
fn import_counts_only_in_its_own_scope() {
    let method = flow("sleep(SECOND).await;");
    for (file, errors) in [
        ("mod a { use tokio::time::sleep; } mod b { use crate::sleep; BLOCK }", 0),
        ("use tokio::time::sleep; mod b { use crate::waits::*; BLOCK }", 0),
        ("use tokio::time::sleep; mod b { use super::*; async fn sleep() {} BLOCK }", 0),
        ("use tokio::time::sleep; mod b { use super::*; BLOCK }", 1),
        ("use tokio::time; use time::sleep; mod b { use super::sleep; BLOCK }", 1),
        ("#[test] fn case() { use tokio::time::sleep; BLOCK }", 1),
        ("use a::sleep; use b as a; use a as b; BLOCK", 0),
    ] {
        assert_eq!(check_in_file(file, &method).0.len(), errors, "{file}");
    }
}

#[test]
fn helper_is_checked_only_if_it_takes_a_flow() {
    let helper = "async fn pause(&self, cx: &Flow) { sleep(SECOND).await }";
    assert_one_error(&errors_of_helper("use tokio::time::sleep;", helper), "cx.sleep(", helper);
    let in_block = check_in_file("use tokio::time::sleep; BLOCK", &format!("#[abide::helper] {helper}"));
    assert_one_error(&in_block.0, "cx.sleep(", helper);

    for helper in [
        "async fn fetch(&self) { tokio::time::sleep(SECOND).await }",
        "fn stamp(&mut self, cx: &mut Turn) { self.at = Utc::now(); }",
        "fn action(&self, cx: &Flow) -> impl FnOnce() -> Stamp { || Ok(Utc::now()) }",
    ] {
        assert_eq!(errors_of_helper("", helper), [""; 0], "{helper}");
    }
}
