//! The tutorial: its programs compile, its tests pass, its mistake is one, and its text shows these very files.
#![allow(clippy::unwrap_used, reason = "a test may panic, also in its helpers")]
#![allow(dead_code, unreachable_pub, reason = "what is a program in the tutorial is a module here")]
#![allow(clippy::duplicate_mod, reason = "two programs of the tutorial share files")]

use std::panic::catch_unwind;

use abide::testing::{World, crash_at_every_commit};

#[path = "../tutorial/main-1.rs"]
mod first;
#[path = "../tutorial/main-2.rs"]
mod second;

#[path = "../tutorial/card-1.rs"]
mod mistaken;

#[path = "../tutorial/main.rs"]
mod last;

/// Without a crash nobody notices; with one the card is charged twice.
#[test]
fn the_mistake_is_found() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("card.txt");
    let build = || {
        let file = file.clone();
        World::builder().bind_with(move || mistaken::Card::new(file.clone())).seed(1)
    };
    let test = async |world: World| {
        let _ = std::fs::remove_file(&file);
        world.client().call_raw("Card", None, "charge", &650).await.unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap().lines().count(), 1, "charged more than once");
    };
    build().run(test);
    let panic = catch_unwind(std::panic::AssertUnwindSafe(|| crash_at_every_commit(build, test))).unwrap_err();
    let text = panic.downcast_ref::<String>().unwrap();
    assert!(text.contains("with a crash before commit") && text.contains("charged more than once"), "{text}");
}
