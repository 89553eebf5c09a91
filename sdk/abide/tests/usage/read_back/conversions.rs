//! Code that changes a value before or after serde sees it.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use abide::Map;
use abide::prelude::*;
use abide::testing::World;
use serde::ser::SerializeStruct as _;
use serde::{Deserializer, Serializer};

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
}

#[abide::test(bind(Heat))]
async fn converted_fields_have_the_same_values_after_a_crash(world: World) {
    crate::assert_fails(world.client().object::<Heat>("untagged").change().await, "`Feet` would load as `Metres`");
    for key in ["serialize_with", "skip_serializing", "order"] {
        let heat = world.client().object::<Heat>(key);
        heat.change().await.unwrap();
        let before = heat.show().await.unwrap();
        world.crash().await;
        assert_eq!(heat.show().await.unwrap(), before, "{key}");
    }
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
