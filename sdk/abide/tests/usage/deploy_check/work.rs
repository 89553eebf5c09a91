//! Messages, schedules, dead letters and flows.

use abide::prelude::*;
use abide::testing::{Status, Verdict, World, WorldBuilder};
use abide::{Registry, Schedule};

use super::{find, ids};
use crate::SECOND;
use crate::rolling::Trio;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

mod post {
    use super::*;

    #[service]
    pub(super) struct Post;

    #[handlers]
    impl Post {
        pub(super) fn deliver(&self, _cx: &mut Turn, parcel: i64) -> Result<(), Terminal> {
            Err(Terminal::new(410, format!("parcel {parcel} is lost")))
        }

        pub(super) fn ring(&self, _cx: &mut Turn) {}
    }
}

mod changed_post {
    use super::*;

    #[service]
    pub(super) struct Post;

    #[handlers]
    impl Post {
        fn deliver(&self, _cx: &mut Turn, _parcel: u64) {
            unreachable!("the check runs no turn");
        }
    }
}

fn nightly(parcel: i64) -> Schedule {
    Schedule::cron("nightly", "0 3 * * *").call("Post", "deliver").input(&parcel)
}

#[test]
fn messages_and_letters_that_cannot_run_are_stuck() {
    World::builder().bind::<post::Post>().schedule(nightly(-1)).run(async |world| {
        let post = world.client().service::<post::Post>();
        post.deliver(-2).send().await.unwrap();
        post.deliver(3).send_after(DAY).await.unwrap();
        let delayed = post.deliver(-4).send_after(DAY).await.unwrap();
        post.ring().send_after(DAY).await.unwrap();
        let report = world.check(World::builder().bind::<changed_post::Post>()).await;
        let found: Vec<_> = report.findings.iter().map(|it| (it.id.as_str(), it.unit, it.count)).collect();
        let deliver = |unit| ("stuck:Post.deliver", unit, 1);
        let ring = ("stuck:Post.ring", "message", 1);
        assert_eq!(found, [deliver("dead letter"), deliver("message"), ring], "{report}");
        assert_eq!(report.findings[1].examples, [delayed.id.to_string()]);
        assert_eq!(find(&report, "unneeded:Post.deliver").examples, ["nightly"]);

        let report = world.check(World::builder().bind::<changed_post::Post>().schedule(nightly(1))).await;
        assert!(report.findings.iter().chain(&report.notes).all(|it| it.unit != "schedule"), "{report}");
        let report = world.check(World::builder()).await;
        assert!(find(&report, "stuck:Post.ring").message.contains("no type of this name"), "{report}");
    });
}

/// Declares a build of `Trip` in a module of its own.
macro_rules! trip {
    ($module:ident, ($($option:tt)*), |$cx:ident| { $($body:tt)* } $($kept:tt)*) => {
        mod $module {
            use super::*;

            #[object($($option)*)]
            pub(super) struct Trip {
                legs: abide::Log<u8>,
            }

            #[handlers]
            impl Trip {
                pub(super) async fn book(&mut self, $cx: &mut Flow) -> Result<(), Terminal> {
                    self.legs.push(1);
                    $($body)*
                    $cx.sleep(DAY).await?;
                    Ok(())
                }
            }

            $($kept)*
        }
    };
}

trip!(first, (), |cx| {
    cx.run("flight", || async { Ok(-1_i64) }).await?;
    cx.signal::<i64>("seat").await?;
});
trip!(added_step, (), |cx| {
    cx.run::<_, _, ()>("hotel", || async { unreachable!("the check runs no step") }).await?;
    cx.run("flight", || async { Ok(-1_i64) }).await?;
    cx.signal::<i64>("seat").await?;
});
trip!(other_result, (), |cx| {
    cx.run("flight", || async { Ok(1_u64) }).await?;
    cx.signal::<i64>("seat").await?;
});
trip!(other_signal, (), |cx| {
    cx.run("flight", || async { Ok(-1_i64) }).await?;
    let _ = cx.signal::<String>("seat").await;
});
trip!(gated, (), |cx| {
    if cx.changed("hotels") {
        cx.run("hotel", || async { Ok(()) }).await?;
    }
    cx.run("flight", || async { Ok(-1_i64) }).await?;
    cx.signal::<i64>("seat").await?;
});
trip!(gated_and_shortened, (), |cx| {
    if cx.changed("hotels") {
        cx.run("hotel", || async { Ok(()) }).await?;
    }
    cx.signal::<i64>("seat").await?;
});
trip!(gated_and_reordered, (), |cx| {
    if cx.changed("hotels") {
        cx.run("hotel", || async { Ok(()) }).await?;
    }
    cx.signal::<i64>("seat").await?;
    cx.run("flight", || async { Ok(-1_i64) }).await?;
});
trip!(versioned, (version = 2), |cx| {}
    #[handlers(version = 1)]
    impl Trip {
        #[handler(name = "book")]
        async fn book_v1(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
            self.legs.push(1);
            cx.run("flight", || async { Ok(-1_i64) }).await?;
            cx.signal::<i64>("seat").await?;
            cx.sleep(DAY).await?;
            Ok(())
        }
    }
);

async fn start_trip(world: &World) -> InvocationId {
    let id = world.client().object::<first::Trip>("rome").book().send().await.unwrap().id;
    world.advance(SECOND).await;
    world.client().invocation(id).signal("seat", &7).await.unwrap();
    world.advance(SECOND * 60).await;
    id
}

#[abide::test(bind(first::Trip))]
async fn flows_that_do_not_replay_are_stuck(world: World) {
    let id = start_trip(&world).await;
    let same = world.check(World::builder().bind::<first::Trip>()).await;
    assert!(same.is_safe() && same.read.flows == 1, "{same}");
    assert_eq!((same.rollback.verdict, ids(&same.rollback.risks)), (Verdict::Unknown, vec!["unknown:Trip.flows"]));
    for (builder, expected) in [
        (World::builder().bind::<added_step::Trip>(), "`hotel`"),
        (World::builder().bind::<other_result::Trip>(), "expected u64"),
        (World::builder().bind::<other_signal::Trip>(), "expected a string"),
    ] {
        let report = world.check(builder).await;
        let stuck = find(&report, "stuck:Trip.book");
        assert!(stuck.message.contains(expected) && stuck.examples == [id.to_string()], "{report}");
    }
    assert_eq!(world.invocation(id).unwrap().status, Status::Suspended);
}

/// Deploys `new` onto a waiting flow. The note `subject` is needed until that flow has finished.
async fn assert_needed_until_flow_ends(world: &World, new: fn() -> WorldBuilder, subject: &str) {
    let needed = format!("needed:Trip.{subject}");
    assert_eq!(find(&world.check(new()).await, &needed).count, 0, "the running build still starts old flows");
    start_trip(world).await;
    let report = world.check(new()).await;
    assert!(report.is_safe() && report.rollback.verdict == Verdict::Unsafe, "{report}");
    world.deploy(new()).await;
    assert_eq!(find(&world.check(new()).await, &needed).count, 1);
    world.advance(DAY).await;
    assert_eq!(ids(&world.check(new()).await.notes), [format!("unneeded:Trip.{subject}")]);
}

#[abide::test(bind(first::Trip))]
async fn gate_is_needed_until_old_flows_end(world: World) {
    let report = world.check(World::builder().bind::<gated::Trip>()).await;
    assert!(find(&report, "rollback:Trip.book").message.contains(r#"`cx.changed("hotels")`"#), "{report}");
    assert_needed_until_flow_ends(&world, || World::builder().bind::<gated::Trip>(), "gate(hotels)").await;
}

#[abide::test(bind(first::Trip))]
async fn kept_version_is_needed_until_old_flows_end(world: World) {
    let new = || World::builder().bind::<versioned::Trip>().keep::<versioned::TripV1>();
    assert_needed_until_flow_ends(&world, new, "version(1)").await;
}

#[test]
fn changed_flow_on_a_cluster_needs_a_gate_or_a_kept_version() {
    Trio::run(Registry::builder().bind::<first::Trip>().build(), async |trio| {
        for (build, expected) in [
            (Registry::builder().bind::<first::Trip>(), &[][..]),
            (Registry::builder().bind::<gated::Trip>(), &[]),
            (Registry::builder().bind::<versioned::Trip>().keep::<versioned::TripV1>(), &[]),
            (Registry::builder().bind::<versioned::Trip>(), &["rollback:Trip.keep"]),
            (Registry::builder().bind::<added_step::Trip>(), &["rollback:Trip.book"]),
            (Registry::builder().bind::<gated_and_shortened::Trip>(), &["rollback:Trip.book"]),
            (Registry::builder().bind::<gated_and_reordered::Trip>(), &["rollback:Trip.book"]),
        ] {
            assert_eq!(ids(&trio.check(0, build.build()).await.findings), expected);
        }
    });
}
