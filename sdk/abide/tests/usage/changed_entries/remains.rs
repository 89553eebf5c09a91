//! Entries that an earlier build has left under a field, a spelling or a number that the code no longer has.

use abide::prelude::*;
use abide::testing::World;
use abide::{Log, Map};

use crate::{SECOND, assert_fails};

mod old {
    use super::*;

    #[derive(Serialize, Deserialize)]
    enum Size {
        Small,
        Large,
    }

    #[object]
    pub(super) struct Stock {
        audit: Log<u64>,
        counts: Map<(u64, Size), u64>,
        notes: Map<u64, u64>,
        readings: Vec<Option<f64>>,
    }

    #[handlers]
    impl Stock {
        pub(super) fn fill(&mut self, _cx: &mut Turn) {
            self.counts.extend((0..40).map(|shelf| ((shelf, Size::Large), 1)));
            self.counts.insert((20, Size::Small), 7);
        }

        pub(super) fn measure(&mut self, _cx: &mut Turn) {
            // The first releases stored NaN as `null`.
            self.readings = vec![Some(1.5), None];
        }

        pub(super) async fn restock(&mut self, cx: &mut Flow) -> Result<u64, Terminal> {
            for round in 0..3 {
                self.audit.push(round);
                self.notes.insert(round, self.notes.len());
                cx.sleep(60 * SECOND).await?;
                self.audit.push(round);
                cx.sleep(60 * SECOND).await?;
                self.audit = Log::new();
            }
            Ok(self.notes.iter().map(|(_, note)| note).sum())
        }
    }
}

mod new {
    use super::*;

    #[derive(Serialize, Deserialize)]
    pub(super) enum Size {
        #[serde(alias = "Small")]
        Little,
        Large,
    }

    #[object]
    pub(super) struct Stock {
        counts: Map<(u64, Size), u64>,
        pub(super) notes: Map<u64, u64>,
        pub(super) readings: Log<f64>,
    }

    #[handlers]
    impl Stock {
        pub(super) fn count_little(&self, _cx: &Read, shelf: u64) -> Option<u64> {
            self.counts.get(&(shelf, Size::Little))
        }

        pub(super) fn migrate(&mut self, _cx: &mut Turn) -> Option<String> {
            self.counts.migrate(None, |key: (u64, Size), count: u64| Some((key, count)))
        }

        pub(super) fn measure(&mut self, _cx: &mut Turn) {
            self.readings.push(2.5);
        }

        async fn restock(&mut self, cx: &mut Flow) -> Result<u64, Terminal> {
            for round in 0..3 {
                self.notes.insert(round, self.notes.len());
                cx.sleep(60 * SECOND).await?;
                cx.sleep(60 * SECOND).await?;
            }
            Ok(self.notes.iter().map(|(_, note)| note).sum())
        }
    }
}

#[abide::test(bind(old::Stock))]
async fn lookup_of_a_key_under_its_old_variant_fails_until_it_is_migrated(world: World) {
    world.client().object::<old::Stock>("a").fill().await.unwrap();
    world.deploy(World::builder().bind::<new::Stock>()).await;
    let stock = world.client().object::<new::Stock>("a");
    assert_eq!(stock.count_little(21).await.unwrap(), None);
    assert_fails(stock.count_little(20).await, "a map has a key that a `");
    assert_eq!(stock.migrate().await.unwrap(), None);
    assert_eq!(stock.count_little(20).await.unwrap(), Some(7));
}

mod any_case {
    use super::*;

    #[object]
    pub(super) struct Members {
        points: Map<String, u64>,
    }

    #[handlers]
    impl Members {
        pub(super) fn fill(&mut self, _cx: &mut Turn) {
            // The keys at both ends, which a lookup checks, are in lowercase.
            self.points.extend((0..20).map(|number| (format!("a{number}"), 1)));
            self.points.extend((0..20).map(|number| (format!("z{number}"), 1)));
            self.points.insert("mAx".to_owned(), 7);
        }
    }
}

mod lowercase {
    use super::*;

    #[derive(Serialize, Deserialize)]
    #[serde(from = "String")]
    struct Email(String);

    impl From<String> for Email {
        fn from(text: String) -> Self {
            Self(text.to_lowercase())
        }
    }

    #[object]
    pub(super) struct Members {
        points: Map<Email, u64>,
    }

    #[handlers]
    impl Members {
        pub(super) fn points_of(&self, _cx: &Read, email: String) -> Option<u64> {
            self.points.get(&Email::from(email))
        }

        pub(super) fn migrate(&mut self, _cx: &mut Turn) -> Option<String> {
            self.points.migrate(None, |key: Email, points: u64| Some((key, points)))
        }
    }
}

#[abide::test(bind(any_case::Members))]
async fn key_that_its_type_rewrites_fails_the_check_and_is_found_after_migrate(world: World) {
    world.client().object::<any_case::Members>("a").fill().await.unwrap();
    let report = world.check(World::builder().bind::<lowercase::Members>()).await;
    assert!(report.findings.iter().any(|it| it.id == "hidden:Members.points"));
    world.deploy(World::builder().bind::<lowercase::Members>()).await;
    let members = world.client().object::<lowercase::Members>("a");
    assert_eq!(members.migrate().await.unwrap(), None);
    assert_eq!(members.points_of("mAx".to_owned()).await.unwrap(), Some(7));
}

#[abide::test(bind(old::Stock))]
async fn list_with_a_stored_nan_converts_to_a_log(world: World) {
    world.client().object::<old::Stock>("a").measure().await.unwrap();
    world.deploy(World::builder().bind::<new::Stock>()).await;
    world.client().object::<new::Stock>("a").measure().await.unwrap();
    let readings: Vec<_> = world.state::<new::Stock>("a").readings.iter().collect();
    assert_eq!(format!("{readings:?}"), "[1.5, NaN, 2.5]");
}

/// Declares a `Pages` whose field has the given type.
macro_rules! pages {
    ($module:ident, $field:ty) => {
        mod $module {
            use super::*;

            #[object]
            pub(super) struct Pages {
                visits: $field,
            }

            #[handlers]
            impl Pages {
                pub(super) fn visit(&mut self, _cx: &mut Turn, (url, visits): (String, u8)) {
                    self.visits.insert(url, visits.to_string().parse().unwrap());
                }
            }
        }
    };
}

pages!(plain, std::collections::BTreeMap<String, u16>);
pages!(converted, Map<String, u16>);
pages!(narrowed, Map<String, i8>);

#[abide::test(bind(plain::Pages))]
async fn check_reads_the_entries_that_a_conversion_left_in_the_field(world: World) {
    world.client().object::<plain::Pages>("a").visit(("k".repeat(1_100), 200)).await.unwrap();
    world.deploy(World::builder().bind::<converted::Pages>()).await;
    world.client().object::<converted::Pages>("a").visit(("/".to_owned(), 1)).await.unwrap();
    let report = world.check(World::builder().bind::<narrowed::Pages>()).await;
    assert_eq!(Vec::from_iter(report.findings.iter().map(|it| it.id.as_str())), ["unreadable:Pages.visits"]);
    assert_eq!(report.read.entries, 2);
}

#[abide::test(bind(old::Stock))]
async fn call_that_the_driver_has_not_taken_is_repeated_after_a_crash(world: World) {
    let (sum, ()) = tokio::join!(world.client().object::<old::Stock>("a").restock(), world.crash());
    assert_eq!(sum.unwrap(), 3);
}

#[test]
fn flow_that_wrote_a_removed_collection_continues() {
    for seconds in [30, 90, 270] {
        World::builder().bind::<old::Stock>().run(async |world| {
            let (sum, ()) = tokio::join!(world.client().object::<old::Stock>("a").restock(), async {
                world.advance(seconds * SECOND).await;
                world.deploy(World::builder().bind::<new::Stock>()).await;
                world.advance(60 * SECOND).await;
                world.crash().await;
            });
            assert_eq!(sum.unwrap(), 3);
            assert!(world.state::<new::Stock>("a").notes.iter().eq([(0, 0), (1, 1), (2, 2)]));
        });
    }
}
