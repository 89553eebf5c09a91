//! Code that changes a value before or after serde sees it.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use abide::Map;
use abide::prelude::*;
use abide::testing::World;
use serde::ser::SerializeStruct as _;
use serde::{Deserializer, Serializer};

use crate::assert_fails;

/// Its `Serialize` calls serde as a derived one would, and keeps small values.
#[derive(Debug, Deserialize)]
struct CappedScore {
    points: u32,
}

impl Serialize for CappedScore {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut members = serializer.serialize_struct("CappedScore", 1)?;
        members.serialize_field("points", &self.points.min(100))?;
        members.end()
    }
}

#[object]
struct ScoreSheet {
    scores: Vec<CappedScore>,
}

#[handlers]
impl ScoreSheet {
    fn add(&mut self, _cx: &mut Turn, points: u32) {
        self.scores.push(CappedScore { points });
    }

    fn total(&self, _cx: &Read) -> u32 {
        self.scores.iter().map(|score| score.points).sum()
    }
}

#[abide::test(bind(ScoreSheet))]
async fn handwritten_serialize_in_a_plain_struct_gives_the_same_value_after_a_crash(world: World) {
    let sheet = world.client().object::<ScoreSheet>("a");
    sheet.add(150).await.unwrap();
    let before = sheet.total().await.unwrap();
    world.crash().await;
    assert_eq!(sheet.total().await.unwrap(), before);
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum Distance {
    Metres(u32),
    Feet(u32),
}

fn rounded<S: Serializer>(value: &f64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64(value.round())
}

#[derive(Debug, Serialize, Deserialize)]
struct RoundedWeight(#[serde(serialize_with = "rounded")] f64);

fn sorted<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    let mut ranks = Vec::deserialize(deserializer)?;
    ranks.sort_unstable();
    Ok(ranks)
}

fn normalised<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Ok(String::deserialize(deserializer)?.trim().to_lowercase())
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum EntryKind {
    Free { lane: u8 },
    Paid { lane: u8, fee: f64 },
    Best(f64),
    Licence(u64),
}

#[derive(Serialize, Deserialize)]
struct Entrant {
    #[serde(deserialize_with = "normalised")]
    name: String,
    club: Option<Option<String>>,
    entry: Option<EntryKind>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum HeatStage {
    #[default]
    Planned,
    Timed {
        #[serde(default, skip_serializing)]
        laps: u8,
    },
}

#[object]
struct Heat {
    jumps: BTreeMap<u8, Distance>,
    weight: Option<RoundedWeight>,
    #[serde(deserialize_with = "sorted")]
    ranks: Vec<u8>,
    stage: HeatStage,
}

#[handlers]
impl Heat {
    fn change(&mut self, cx: &mut Turn) {
        match cx.key() {
            "untagged" => self.jumps = [(1, Distance::Feet(20))].into(),
            "serialize_with" => self.weight = Some(RoundedWeight(7.26)),
            "skip_serializing" => self.stage = HeatStage::Timed { laps: 2 },
            _ => self.ranks = vec![2, 1],
        }
    }

    fn show(&self, _cx: &Read) -> String {
        format!("{:?} {:?} {:?} {:?}", self.stage, self.jumps, self.weight, self.ranks)
    }

    fn greet(&self, _cx: &Read, entrant: Entrant) -> String {
        entrant.name
    }
}

#[abide::test(bind(Heat))]
async fn converted_fields_have_the_same_values_after_a_crash(world: World) {
    for key in ["serialize_with", "skip_serializing", "order"] {
        let heat = world.client().object::<Heat>(key);
        heat.change().await.unwrap();
        let before = heat.show().await.unwrap();
        world.crash().await;
        assert_eq!(heat.show().await.unwrap(), before, "{key}");
    }
}

#[abide::test(bind(Heat))]
async fn nested_variant_that_loads_as_another_is_refused(world: World) {
    let heat = world.client().object::<Heat>("untagged");
    let before = heat.show().await.unwrap();
    assert_fails(heat.change().await, "field `jumps`: a part is read back as another variant");
    assert_eq!(heat.show().await.unwrap(), before);
}

#[object]
struct LapCounter {
    laps: HashSet<Duration>,
    starts: Map<u32, ()>,
    #[serde(skip)]
    turns_since_load: u32,
}

#[handlers]
impl LapCounter {
    fn time(&mut self, _cx: &mut Turn) -> u32 {
        self.laps = (0..20).map(Duration::from_secs).collect();
        self.starts.insert(self.turns_since_load, ());
        self.turns_since_load += 1;
        self.turns_since_load
    }
}

#[abide::test(bind(LapCounter))]
async fn plain_object_after_a_turn_stays_in_memory(world: World) {
    for turns in 1..=3 {
        assert_eq!(world.client().object::<LapCounter>("a").time().await.unwrap(), turns);
    }
}

#[abide::test(bind(Heat))]
async fn normalised_argument_arrives_unless_json_loses_a_part(world: World) {
    let greet =
        |club, entry| world.client().object::<Heat>("a").greet(Entrant { name: " İda\n".to_owned(), club, entry });
    assert_eq!(greet(None, None).await.unwrap(), "İda".to_lowercase());
    assert_fails(greet(None, Some(EntryKind::Licence(u64::MAX))).await, "read back");
    assert_fails(greet(Some(None), None).await, "read back");
    assert_fails(greet(None, Some(EntryKind::Paid { lane: 1, fee: 5.5 })).await, "read back");
}
