//! Values that JSON confuses with others. Each either keeps its meaning, or is refused.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt::Debug;

use abide::Map;
use abide::prelude::*;
use abide::service::Fields;
use abide_model::protocol::{Code, EagerStateResult, GetEagerState, OneWayCall, RawMessage, SetState};
use serde::de::DeserializeOwned;
use serde::{Deserializer, Serializer};
use serde_json::Value;

use crate::machine::{Ended, World, json};
use crate::old_journals::signal;
use crate::settled::LoadedObject;

type Limit = Option<Option<u8>>;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Holder<T> {
    field: T,
}

/// Passes `value` through a field and through an entry. Other readers must see its usual JSON.
#[track_caller]
fn assert_survives<T: Clone + Debug + PartialEq + Serialize + DeserializeOwned>(value: T) {
    let holder = Holder { field: value.clone() };
    let fields = abide::encode_fields(&holder).unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&fields["field"]).unwrap(), serde_json::to_value(&value).unwrap());
    assert_eq!(abide::decode_fields::<Holder<T>>(&fields).unwrap(), holder);
    let mut map = Map::default();
    map.insert(1, value.clone());
    assert_eq!(map.get(&1), Some(value));
}

fn is_refused<T: Serialize + DeserializeOwned>(value: T) -> bool {
    let mut map = Map::default();
    map.insert(1, value);
    !map.contains_key(&1)
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Plan {
    Free,
    Single(Limit),
    Pair(Limit, u128),
    Named { limit: Limit },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Command {
    Set {
        #[serde(flatten)]
        holder: Holder<Limit>,
    },
}

#[test]
fn some_around_null_survives_in_every_container() {
    for limit in [None, Some(None), Some(Some(1))] {
        assert_survives(limit);
        assert_survives(Some(limit));
        assert_survives(("null".to_owned(), 1.5, 'x', vec![None, limit, None]));
        assert_survives(vec![Plan::Free, Plan::Single(limit), Plan::Pair(limit, 7), Plan::Named { limit }]);
        assert_survives((BTreeMap::from([(-1, limit)]), BTreeMap::from([(Plan::Free, limit)])));
        assert_survives(
            (0..20).map(|key| (key.to_string(), limit.filter(|_| key % 2 == 0))).collect::<HashMap<_, _>>(),
        );
        assert_survives(Command::Set { holder: Holder { field: limit } });
    }
    assert_survives((Some(()), Some(Value::Null), Value::Null, None::<Value>));
}

fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(bound(deserialize = "T: Deserialize<'de>"))]
struct Patch<T> {
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    change: Option<T>,
}

#[test]
fn patch_with_its_own_decoder_survives_beside_a_nested_option() {
    for change in [None, Some(None), Some(Some(Value::from(1)))] {
        assert_survives((Patch { change }, Some(None::<u8>)));
    }
    assert_survives((Patch { change: Some(None::<String>) }, Patch { change: Some(Value::Null) }, Some(())));
}

#[test]
fn stored_some_none_loads_as_none_in_a_plain_option() {
    let fields = abide::encode_fields(&Holder { field: (Some(None::<u8>), Some(())) }).unwrap();
    assert_eq!(abide::decode_fields::<Holder<(Option<u8>, Option<()>)>>(&fields).unwrap().field, (None, Some(())));
}

#[test]
fn hostile_marks_give_no_infinity_and_overflow_no_stack() {
    let argument = |json: String| abide::__private::macro_support::argument::<Option<f64>>("pay", &json.into());
    assert_eq!(argument("null\t \t  \t".to_owned()).unwrap(), None);
    let deep = format!("{}null\t \t    \t{}", "[".repeat(100_000), "]".repeat(100_000));
    assert!(argument(deep).is_err());
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Price {
    #[default]
    Free,
    Euros(u64),
    Cents(u64),
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Contact {
    Short(Holder<u8>),
    Long { field: u8, extra: u8 },
}

#[derive(Serialize, Deserialize)]
struct Subscription {
    #[serde(default = "yes", skip_serializing_if = "std::ops::Not::not")]
    renews: bool,
}

fn yes() -> bool {
    true
}

#[test]
fn entry_with_another_meaning_is_refused() {
    assert!(is_refused(Price::Cents(450)) && !is_refused(Price::Euros(450)));
    assert!(is_refused(vec![Some(Contact::Long { field: 1, extra: 2 })]));
    assert!(!is_refused(vec![None, Some(Contact::Short(Holder { field: 1 }))]));
    assert!(is_refused(Subscription { renews: false }) && !is_refused(Subscription { renews: true }));
}

#[test]
fn key_of_another_variant_replaces_no_entry() {
    let mut map = Map::default();
    map.insert(Price::Euros(450), 1);
    map.insert(Price::Cents(450), 2);
    assert_eq!(map.get(&Price::Euros(450)), Some(1));
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "String")]
struct Email(String);

impl From<String> for Email {
    fn from(text: String) -> Self {
        Self(text.to_lowercase())
    }
}

#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(from = "String")]
enum Password {
    Plain(String),
    Hashed(String),
}

impl From<String> for Password {
    fn from(hash: String) -> Self {
        Self::Hashed(hash)
    }
}

impl Serialize for Password {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Plain(text) => serializer.collect_str(&text.len()),
            Self::Hashed(hash) => serializer.serialize_str(hash),
        }
    }
}

/// It is never stored.
#[derive(Clone, Debug, PartialEq, Deserialize)]
struct Token(String);

impl Serialize for Token {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_none()
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Tag {
    Number(f32),
    Address(Email),
    Many(HashSet<u8>),
    Other(Value),
}

/// Differs from its copy in every way that a program can intend.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Profile {
    tags: HashMap<u8, Option<Tag>>,
    password: Password,
    token: Option<Token>,
    limit: Limit,
    #[serde(skip_deserializing)]
    total: u8,
    #[serde(skip)]
    cache: Option<Price>,
}

fn profile() -> Profile {
    let tags = [
        Tag::Number(0.1),
        Tag::Address(Email("Ada@".to_owned())),
        Tag::Many((0..20).collect()),
        Tag::Other(serde_json::json!({"a": [-1, null]})),
    ];
    let tags = (0..).zip(tags.map(Some).into_iter().chain([None])).collect();
    let password = Password::Plain("secret".to_owned());
    Profile {
        tags,
        password,
        token: Some(Token(String::new())),
        limit: Some(None),
        total: 3,
        cache: Some(Price::Cents(1)),
    }
}

#[object]
struct Shop {
    order: Holder<Vec<Price>>,
    limit: Limit,
    profile: Option<Profile>,
    quota: Holder<Limit>,
}

impl<T: Default> Default for Holder<T> {
    fn default() -> Self {
        Self { field: T::default() }
    }
}

#[handlers]
impl Shop {
    fn charge_euros(&mut self, _cx: &mut Turn) {
        self.order.field = vec![Price::Euros(450)];
    }

    fn charge_cents(&mut self, _cx: &mut Turn) {
        self.order.field = vec![Price::Cents(450)];
    }

    fn register(&mut self, _cx: &mut Turn) {
        self.profile = Some(profile());
    }

    fn toggle_quota(&mut self, _cx: &mut Turn) {
        self.quota.field = self.quota.field.xor(Some(None));
    }

    fn receive(&mut self, _cx: &mut Turn, _order: (Limit, Price)) {}

    fn welcome(&mut self, _cx: &mut Turn, _profile: Profile) {}

    async fn sell(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.order.field = vec![Price::Cents(450)];
        self.quota.field = Some(None);
        self.limit = Some(None);
        cx.object::<Self>("b").receive((Some(None), Price::Cents(450))).send();
        cx.sleep(Duration::ZERO).await?;
        cx.sleep(Duration::ZERO).await
    }

    /// Returns which of its writes have succeeded.
    async fn try_all(&mut self, cx: &mut Flow) -> Result<Vec<bool>, Terminal> {
        self.limit = Some(None);
        let mut accepted = vec![cx.save().await.is_ok()];
        self.order.field = vec![Price::Cents(450)];
        accepted.push(cx.save().await.is_ok());
        self.order.field.clear();
        accepted.push(cx.object::<Self>("b").receive((None, Price::Cents(450))).await.is_ok());
        accepted.push(cx.object::<Self>("b").welcome(profile()).await.is_ok());
        accepted.push(cx.run("price", || async { Ok(Price::Cents(450)) }).await.is_ok());
        accepted.push(cx.run("limit", || async { Ok(Some(None::<u8>)) }).await? == Some(None));
        cx.signal::<()>("end").await?;
        Ok(accepted)
    }
}

#[test]
fn values_that_change_on_purpose_are_accepted() {
    // Each round has other hash orders.
    for _ in 0..20 {
        assert!(!is_refused(profile()));
        let mut shop = LoadedObject::new::<Shop>(Fields::new());
        shop.turn("register");
        shop.turn("charge_euros");
        assert_eq!(abide::decode_fields::<Shop>(&shop.stored).unwrap().profile.unwrap().limit, Some(None));
    }
}

#[test]
fn turn_with_another_variant_is_refused_even_if_the_json_is_stored() {
    for first in ["register", "charge_euros"] {
        let mut shop = LoadedObject::new::<Shop>(Fields::new());
        shop.turn(first);
        let refusal = shop.try_turn("charge_cents").unwrap_err();
        assert!(refusal.contains("field `order`: `Cents` would load as `Euros`"), "{refusal}");
        assert!(refusal.contains("remove `#[serde(untagged)]`"), "{refusal}");
    }
}

#[test]
fn some_none_is_set_and_cleared_beside_a_member_of_another_build() {
    let mut shop = LoadedObject::new::<Shop>([("quota".to_owned(), r#"{"field":null,"unit":"GB"}"#.into())].into());
    for expected in [Some(None), None] {
        shop.turn("toggle_quota");
        assert_eq!(abide::decode_fields::<Shop>(&shop.stored).unwrap().quota.field, expected);
        assert_eq!(serde_json::from_slice::<Value>(&shop.stored["quota"]).unwrap()["unit"], "GB");
    }
}

#[test]
fn flow_gets_the_same_refusals_in_its_replay() {
    let mut world = World::new::<Shop>("try_all", json(()));
    world.answer = |_| Some(Ok(String::new()));
    assert!(matches!(world.run(), Ended::Waiting(_)));
    signal(&mut world, "end");
    assert_eq!(world.run(), Ended::Done);
    assert_eq!(abide::decode_fields::<Shop>(&world.state).unwrap().limit, Some(None));
    assert_eq!(world.outcome.unwrap().unwrap(), "[true,false,false,true,false,true]");
}

#[test]
fn journal_of_a_release_that_accepted_such_values_replays() {
    let mut world = World::new::<Shop>("sell", json(()));
    let value = |content: &'static str| abide_model::protocol::Value { content: content.into() };
    let result = Some(EagerStateResult::Value(value(r#"{"field":[]}"#)));
    let read = GetEagerState { key: "order".into(), result, name: String::new() };
    let set = SetState { key: "order".into(), value: Some(value(r#"{"field":[450]}"#)), name: String::new() };
    let send = OneWayCall {
        service_name: "Shop".into(),
        key: "b".into(),
        handler_name: "receive".into(),
        parameter: "[null,450]".into(),
        invocation_id_notification_idx: 1,
        ..OneWayCall::default()
    };
    world.apply(vec![RawMessage::new(Code::GET_EAGER_STATE, &read), RawMessage::new(Code::SET_STATE, &set)]);
    world.apply(vec![RawMessage::new(Code::ONE_WAY_CALL, &send)]);
    assert_eq!(world.run(), Ended::Done);
    assert_eq!((world.field("order"), world.sends.len()), (Some(r#"{"field":[450]}"#), 1));
}

#[derive(Debug, Default, PartialEq, PartialOrd, Serialize, Deserialize, abide::IndexValue)]
#[serde(try_from = "String")]
struct City(String);

impl TryFrom<String> for City {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        if text.is_ascii() { Ok(Self(text.to_lowercase())) } else { Err("not ASCII") }
    }
}

#[object]
struct Traveller {
    #[index]
    city: City,
    moves: u8,
}

#[handlers]
impl Traveller {
    async fn travel(&mut self, cx: &mut Flow, counts: bool) -> Result<(), Terminal> {
        for city in CITIES {
            self.city = City(city.to_owned());
            self.moves += u8::from(counts);
            cx.signal::<()>("next").await?;
            cx.signal::<()>("next").await?;
        }
        Ok(())
    }
}

const CITIES: [&str; 5] = ["Rome", "ROME", "rome", "Rome", "Oslo"];

#[test]
fn flow_stores_an_indexed_field_as_it_loads_and_replays() {
    for counts in [false, true] {
        let mut world = World::new::<Traveller>("travel", json(counts));
        for city in CITIES.into_iter().flat_map(|city| [city; 2]) {
            let ended = world.run();
            assert!(matches!(ended, Ended::Waiting(_)), "{city}: {ended:?}");
            assert_eq!(world.state["city"], json(city.to_lowercase()));
            signal(&mut world, "next");
        }
        assert_eq!(world.run(), Ended::Done);
    }
}
