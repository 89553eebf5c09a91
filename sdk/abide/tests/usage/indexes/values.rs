//! The order of each type, defaults, and the declarations that a registry refuses.

use std::cmp::Ordering;
use std::time::SystemTime;

use abide::prelude::*;
use abide::testing::World;
use abide::{IndexValue, Registry};

use super::{Stage, Task, found, open};
use crate::assert_fails;

/// Stores ascending values under descending keys, and queries each value.
macro_rules! order_test {
    ($name:ident, $value:ty, $values:expr) => {
        mod $name {
            use super::*;

            #[object]
            struct Holder {
                #[index]
                value: Option<$value>,
            }

            #[handlers]
            impl Holder {
                fn set(&mut self, _cx: &mut Turn, value: $value) {
                    self.value = Some(value);
                }
            }

            #[abide::test(bind(Holder))]
            async fn index_has_the_order_of_rust(world: World) {
                let client = world.client();
                let values: Vec<$value> = $values.into();
                assert!(values.is_sorted());
                let keys: Vec<_> = (0..values.len()).rev().map(|number| format!("{number:02}")).collect();
                for (key, value) in keys.iter().zip(values.clone()) {
                    client.object::<Holder>(key).set(value).await.unwrap();
                }
                let hits = client.find(Holder::by_value()).await.unwrap().hits;
                assert_eq!(Vec::from_iter(hits.into_iter().filter_map(|hit| hit.values.0)), values);
                for (place, value) in values.into_iter().enumerate() {
                    assert_eq!(found(&client, Holder::by_value().eq(&value)).await, keys[place..=place]);
                    assert_eq!(found(&client, Holder::by_value().range(value..)).await, keys[place..]);
                }
            }
        }
    };
}

/// The discriminants give another order than the text of the enum or its names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, IndexValue)]
#[serde(rename_all = "kebab-case")]
enum Urgency {
    VeryHigh = 3,
    Low = 1,
    #[serde(rename = "2")]
    Medium = 2,
}

#[derive(Clone, Debug, PartialEq, PartialOrd, Serialize, Deserialize, IndexValue)]
struct Price(f64);

#[derive(Clone, Debug, PartialEq, PartialOrd, Serialize, Deserialize, IndexValue)]
#[serde(transparent)]
struct Label(String);

#[derive(Clone, Debug, PartialEq, PartialOrd, Serialize, Deserialize, IndexValue)]
struct Deadline(jiff::Timestamp);

fn parsed<T: std::str::FromStr<Err: std::fmt::Debug>, const N: usize>(texts: [&str; N]) -> [T; N] {
    texts.map(|text| text.parse().unwrap())
}

order_test!(signed, i128, [i128::MIN, -10, -9, 0, 9, 10, i128::MAX - 1, i128::MAX]);
order_test!(unsigned, u64, [0, 9, 10, u64::MAX - 1, u64::MAX]);
order_test!(double, f64, [f64::MIN, -1.5, -1.0, 0.0, 5e-324, 0.1, 2.0, 1e21, f64::MAX]);
order_test!(single, f32, [-0.1, 0.1, 0.3, 1e10]);
order_test!(boolean, bool, [false, true]);
order_test!(letter, char, ['\0', '"', '1', 'Z', 'a', '\u{ffff}', '🦀']);
order_test!(text, String, ["", "\0", "\n", "10", "9", "B", "a", "a\0", "null", "ä"].map(String::from));
order_test!(millis, Millis, [0, 999, 1_000, u64::MAX].map(Millis));
order_test!(variant, Urgency, [Urgency::Low, Urgency::Medium, Urgency::VeryHigh]);
order_test!(number_newtype, Price, [-1.0, 9.5, 10.0].map(Price));
order_test!(text_newtype, Label, ["B", "a"].map(|text| Label(text.into())));
order_test!(instant, Deadline, parsed(["2026-01-01T00:00:00Z", "2026-01-01T00:00:00.5Z"]).map(Deadline));
order_test!(zoned, jiff::ZonedDateTime, parsed(["2026-01-02T01:00+09:00[Asia/Tokyo]", "2026-01-01T20:00+00:00[UTC]"]));
order_test!(date, jiff::civil::Date, parsed(["-000002-01-01", "-000001-01-01", "2024-02-29", "9999-12-31"]));
order_test!(civil, jiff::civil::DateTime, parsed(["2026-01-01T09:00", "2026-01-01T09:00:00.001"]));
order_test!(clock, jiff::civil::Time, parsed(["09:00", "09:00:00.05", "09:00:00.5", "10:00"]));

#[object(index(by_all(max_seats, r#type, price, floor)))]
#[serde(rename_all = "camelCase")]
struct Room {
    #[serde(default = "usual_seats", skip_serializing_if = "is_usual")]
    max_seats: u8,
    #[index]
    r#type: Stage,
    #[index]
    #[serde(rename = "cost")]
    price: Option<f64>,
    floor: Option<u64>,
}

fn usual_seats() -> u8 {
    4
}

fn is_usual(seats: &u8) -> bool {
    *seats == usual_seats()
}

#[handlers]
impl Room {
    fn furnish(&mut self, _cx: &mut Turn, seats: u8) {
        *self = Self { max_seats: seats, r#type: Stage::Done, price: Some(0.5), floor: Some(5) };
    }
}

#[abide::test(bind(Room))]
async fn renamed_or_omitted_field_has_the_value_that_the_object_loads(world: World) {
    let client = world.client();
    for seats in [4, 0, 4] {
        client.object::<Room>("a").furnish(seats).await.unwrap();
        assert_eq!(found(&client, Room::by_all().eq(seats).eq(Stage::Done).eq(0.5).eq(5)).await, ["a"]);
    }
    assert_eq!(found(&client, Room::by_type().eq(Stage::Done)).await, ["a"]);
    assert!(found(&client, Room::by_price().eq(None)).await.is_empty());
}

#[abide::test(bind(Room))]
async fn number_without_json_is_refused_instead_of_matching_none(world: World) {
    let nan = world.client().find(Room::by_price().eq(f64::NAN)).await;
    assert!(matches!(nan, Err(CallError::Rejected { code: 400, .. })), "{nan:?}");
    let mut endless = world.client().count(Room::by_price().range(..f64::INFINITY)).watch();
    assert_fails(endless.next().await.unwrap(), "does not encode");
}

#[abide::test(bind(Task))]
async fn long_string_gives_a_partial_hit_and_equals_no_query(world: World) {
    let client = world.client();
    let long = "ä".repeat(200);
    client.object::<Task>("a").set(Task { owner: Some(long.clone()), ..open(1) }).await.unwrap();
    let hit = client.find(Task::by_owner().range("ä".."ö")).await.unwrap().hits.remove(0);
    assert!(hit.is_partial);
    assert_eq!(hit.values.0.as_deref(), Some(&long[..256]));
    assert!(found(&client, Task::by_owner().eq(&long[..256])).await.is_empty());
    assert_fails(client.find(Task::by_owner().eq(long)).await, "256 bytes");
}

#[derive(Default, PartialEq, Serialize, Deserialize, IndexValue)]
struct Reversed(u8);

impl PartialOrd for Reversed {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        other.0.partial_cmp(&self.0)
    }
}

#[derive(Default, PartialEq, PartialOrd, Deserialize, IndexValue)]
struct Quoted(u8);

impl Serialize for Quoted {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

fn now() -> u128 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis()
}

fn huge() -> String {
    "x".repeat(20_000)
}

macro_rules! conflict_test {
    ($name:ident, $advice:literal, $($field:tt)+) => {
        mod $name {
            use super::*;

            #[object(index(by_value(value)))]
            struct Holder { $($field)+ }

            #[handlers]
            impl Holder {
                fn touch(&mut self, _cx: &mut Turn) {}
            }

            #[test]
            fn registry_has_a_conflict_with_advice() {
                let registry = Registry::builder().bind::<Holder>().build();
                let conflict = registry.conflict().unwrap();
                assert!(conflict.starts_with("`Holder`") && conflict.contains($advice), "{conflict}");
            }
        }
    };
}

conflict_test!(own_order, "derive `PartialOrd`", value: Reversed);
conflict_test!(own_json, "derive `Serialize`", value: Quoted);
conflict_test!(changing_default, "make it constant", #[serde(default = "now")] value: u128);
conflict_test!(large_default, "exceed the limit", #[serde(default = "huge")] value: String);
