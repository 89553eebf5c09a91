//! The types of chrono in indexes. The test is here because SQL already needs chrono, and `cargo wide` does not.

use abide::prelude::*;
use abide::testing::World;
use chrono::{DateTime, FixedOffset, NaiveDate, NaiveDateTime, NaiveTime, Utc};

#[object]
struct Departure {
    #[index]
    zoned: DateTime<FixedOffset>,
    #[index]
    utc: Option<DateTime<Utc>>,
    #[index]
    local: NaiveDateTime,
    #[index]
    day: NaiveDate,
    #[index]
    clock: NaiveTime,
}

#[handlers]
impl Departure {
    fn set(&mut self, _cx: &mut Turn, zoned: DateTime<FixedOffset>) {
        let local = zoned.naive_local();
        *self = Self { zoned, utc: Some(zoned.to_utc()), local, day: local.date(), clock: local.time() };
    }
}

fn keys<V>(page: abide::HitPage<V>) -> String {
    page.hits.into_iter().map(|hit| hit.key).collect()
}

#[abide::test(bind(Departure))]
async fn index_of_each_chrono_type_has_the_order_of_rust(world: World) {
    let client = world.client();
    for (key, time) in [
        ("a", "2026-01-01T20:00:00.5Z"),
        ("b", "2026-01-01T20:00:00Z"),
        ("c", "2026-01-02T01:00:00+09:00"),
        ("d", "+12345-01-01T09:00:00Z"),
        ("e", "-0001-12-31T23:59:60Z"),
    ] {
        client.object::<Departure>(key).set(time.parse().unwrap()).await.unwrap();
    }
    assert_eq!(keys(client.find(Departure::by_zoned()).await.unwrap()), "ecbad");
    assert_eq!(keys(client.find(Departure::by_local()).await.unwrap()), "ebacd");
    assert_eq!(keys(client.find(Departure::by_day()).await.unwrap()), "eabcd");
    assert_eq!(keys(client.find(Departure::by_clock()).await.unwrap()), "cdbae");
    let instant: DateTime<Utc> = "2026-01-01T16:00:00Z".parse().unwrap();
    assert_eq!(keys(client.find(Departure::by_utc().range(instant..)).await.unwrap()), "cbad");
    assert_eq!(keys(client.find(Departure::by_zoned().eq(instant.fixed_offset())).await.unwrap()), "c");
}
