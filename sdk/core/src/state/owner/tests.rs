//! Writes beside nested members of another build. No type here knows the member `u`.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde::ser::SerializeStruct;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};

use crate::fields::Fields;
use crate::panics::ABORTS;
use crate::panics::tests::{rely_on, run_turn};
use crate::prelude::*;

fn unwrapped<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<T, D::Error> {
    let value = T::deserialize(deserializer);
    rely_on(value.is_ok());
    value
}

#[derive(Default, Serialize, Deserialize)]
struct Count {
    #[serde(alias = "number", deserialize_with = "unwrapped")]
    n: u8,
}

#[derive(Default, Serialize, Deserialize)]
enum Status {
    #[default]
    Up,
    Down,
}

#[derive(Default, Serialize, Deserialize)]
struct Host {
    ip: Option<Ipv4Addr>,
    status: Status,
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    load: Count,
    lease: Option<Count>,
    #[serde(flatten)]
    count: Count,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Route {
    #[default]
    Closed,
    Direct {
        ip: Ipv4Addr,
        load: Count,
    },
    Relayed {
        ip: Ipv4Addr,
        load: Count,
    },
}

#[derive(Serialize, Deserialize)]
enum Settings {
    Usual(Count),
    Borrowed(Count),
}

impl Default for Settings {
    fn default() -> Self {
        Self::Usual(Count::default())
    }
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Contact {
    Phone { phone: u8 },
    Desk { desk: u8 },
}

impl Default for Contact {
    fn default() -> Self {
        Self::Desk { desk: 0 }
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Named<T> {
    name: String,
    #[serde(flatten)]
    rest: T,
}

/// Its decoder resembles that of an adjacently tagged enum.
#[derive(Default, Serialize, Deserialize)]
struct Link {
    status: Status,
    route: Route,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Queue {
    #[serde(flatten)]
    route: Option<Route>,
    total: Count,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pending: Vec<Count>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    done: Vec<Count>,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "kind", content = "data")]
enum Port {
    Free { price: u8 },
    Leased(Count),
}

impl Default for Port {
    fn default() -> Self {
        Self::Free { price: 0 }
    }
}

#[derive(Serialize, Deserialize)]
struct Retry {
    n: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<u8>,
}

impl Default for Retry {
    fn default() -> Self {
        Self { n: 0, limit: Some(3) }
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Job {
    retry: Retry,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    inputs: Vec<u8>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(tag = "kind")]
struct Policy {
    retry: Retry,
}

/// Its encoder resembles that of an internally tagged enum.
#[derive(Default, Deserialize)]
struct Site {
    name: String,
}

impl Serialize for Site {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut members = serializer.serialize_struct("Site", 1)?;
        members.serialize_field("name", self.name.as_str())?;
        members.end()
    }
}

/// Its decoder resembles that of a map.
#[derive(Default, Serialize, Deserialize)]
#[serde(from = "BTreeMap<String, Value>")]
struct Rack {
    n: u64,
}

impl From<BTreeMap<String, Value>> for Rack {
    fn from(members: BTreeMap<String, Value>) -> Self {
        Self { n: members.get("n").and_then(Value::as_u64).unwrap_or_default() }
    }
}

/// Its decoder accepts a repeated member.
#[derive(Default, Serialize, Deserialize)]
#[serde(try_from = "Value")]
struct Buffered(Count);

impl TryFrom<Value> for Buffered {
    type Error = serde_json::Error;

    fn try_from(json: Value) -> serde_json::Result<Self> {
        serde_json::from_value(json).map(Self)
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Outer<T> {
    inner: T,
}

#[derive(Serialize, Deserialize)]
enum Room {
    Free,
    Closed(String),
    Taken(Count),
    Divided(BTreeMap<String, Room>),
}

#[derive(Serialize, Deserialize)]
enum Asset {
    Count(Count),
    Retry(Retry),
}

#[object]
struct Network {
    assets: Vec<Asset>,
    buffered: Outer<Buffered>,
    named_site: Named<Outer<Site>>,
    rooms: BTreeMap<String, Room>,
    count: Count,
    lease: Option<Count>,
    site: Site,
    rack: Rack,
    policy: Named<Policy>,
    job: Named<Job>,
    port: Port,
    named_lease: Named<Option<Count>>,
    queue: Queue,
    host: Host,
    hosts: BTreeMap<String, Host>,
    route: Route,
    settings: Settings,
    contact: Contact,
    link: Link,
    named_route: Named<Route>,
    named_contact: Named<Contact>,
    seats: Named<BTreeMap<String, Count>>,
}

#[handlers]
impl Network {
    fn replace(&mut self, _cx: &mut Turn, fields: Value) {
        *self = serde_json::from_value(fields).unwrap();
    }
}

/// Assigns `changed` to a field, and returns its stored JSON, which must not depend on the panic strategy.
#[track_caller]
fn store(field: &str, stored: &str, changed: &Value) -> String {
    let stored = Fields::from([(field.to_owned(), stored.to_owned().into())]);
    let [unwinding, aborting] = [false, true].map(|aborts| {
        ABORTS.set(aborts);
        let saved = run_turn::<Network>(&stored, json!({field: changed}).to_string().into());
        String::from_utf8(saved[field].to_vec()).unwrap()
    });
    assert_eq!(unwinding, aborting);
    unwinding
}

/// Expects to find `changed` stored. The struct ignores each `u`, so only a merge stores it.
#[track_caller]
fn assert_stores(field: &str, stored: &(impl ToString + ?Sized), changed: &Value) {
    assert_eq!(serde_json::from_str::<Value>(&store(field, &stored.to_string(), changed)).unwrap(), *changed);
}

fn host() -> Value {
    json!({"ip": "127.0.0.1", "status": "Up", "load": {"n": 1, "u": 8}, "lease": {"n": 1, "u": 9}, "n": 1, "u": 7})
}

fn with(mut object: Value, name: &str, value: Value) -> Value {
    object[name] = value;
    object
}

#[test]
fn flattened_struct_with_a_changed_string_keeps_unknown_members() {
    assert_stores("host", &host(), &with(host(), "ip", json!("127.0.0.2")));
    assert_stores("host", &host(), &with(host(), "status", json!("Down")));
}

#[test]
fn flattened_struct_with_other_skipped_members_keeps_unknown_members() {
    let noted = with(host(), "note", json!("new"));
    assert_stores("host", &host(), &noted);
    assert_stores("host", &noted, &with(host(), "error", json!("lost")));
    let queue = |list: &str| json!({"total": {"n": 1}, list: [{"n": 1}], "u": 7});
    assert_stores("queue", &queue("pending"), &queue("done"));
    let open = json!({"name": "open", "retry": {"n": 1, "u": 8}, "inputs": [1], "u": 7});
    assert_stores("job", &open, &json!({"name": "done", "retry": {"n": 2, "u": 8}, "u": 7}));
}

#[test]
fn flattened_option_that_gains_a_variant_keeps_unknown_members() {
    let queue = json!({"total": {"n": 1}, "u": 7});
    assert_stores("queue", &queue, &with(queue.clone(), "kind", json!("Closed")));
}

#[test]
fn flattened_enum_in_another_variant_keeps_the_unknown_members_of_its_neighbours() {
    let done = json!([{"n": 1, "u": 9}]);
    let direct =
        json!({"kind": "Direct", "ip": "127.0.0.1", "load": {"n": 1}, "total": {"n": 1, "u": 8}, "done": done});
    assert_stores("queue", &direct, &json!({"kind": "Closed", "total": {"n": 2, "u": 8}, "done": done}));
}

#[test]
fn changed_struct_inside_a_flattened_one_keeps_unknown_members() {
    assert_stores("host", &host(), &with(host(), "load", json!({"n": 2, "u": 8})));
    let policy = |n| json!({"name": "", "kind": "Policy", "retry": {"n": n, "u": 8}});
    assert_stores("policy", &policy(1), &policy(2));
}

#[test]
fn changed_option_or_map_value_inside_a_flattened_struct_drops_unknown_members() {
    assert_stores("host", &host(), &with(host(), "lease", json!({"n": 2})));
    assert_stores("seats", &json!({"name": "", "a": {"n": 1, "u": 7}}), &json!({"name": "", "a": {"n": 2}}));
}

#[test]
fn map_value_with_a_changed_string_keeps_its_unchanged_parts() {
    let mut changed = with(host(), "ip", json!("127.0.0.2"));
    changed.as_object_mut().unwrap().remove("u");
    assert_stores("hosts", &json!({"a": host()}), &json!({"a": changed}));
}

#[test]
fn tagged_enum_in_the_same_variant_keeps_unknown_members() {
    let route = json!({"kind": "Direct", "ip": "127.0.0.1", "load": {"n": 1, "u": 8}, "u": 7});
    assert_stores("route", &route, &with(route.clone(), "ip", json!("127.0.0.2")));
}

#[test]
fn enum_in_another_variant_drops_unknown_members() {
    let direct = json!({"kind": "Direct", "ip": "127.0.0.1", "load": {"n": 1}, "u": 7});
    let relayed = json!({"kind": "Relayed", "ip": "127.0.0.1", "load": {"n": 1}});
    assert_stores("route", &with(direct.clone(), "load", json!({"n": 1, "u": 8})), &relayed);
    assert_stores("named_route", &with(direct, "name", json!("")), &with(relayed, "name", json!("")));
    assert_stores("contact", &json!({"phone": 1, "u": 7}), &json!({"desk": 1}));
    assert_stores("named_contact", &json!({"name": "", "phone": 1, "u": 7}), &json!({"name": "", "desk": 1}));
}

#[test]
fn changed_content_of_a_variant_keeps_unknown_members_if_it_resembles_the_default() {
    assert_stores("settings", &json!({"Usual": {"n": 1, "u": 7}}), &json!({"Usual": {"n": 2, "u": 7}}));
    assert_stores("settings", &json!({"Borrowed": {"n": 1, "u": 7}}), &json!({"Borrowed": {"n": 2}}));
    let leased = |data| json!({"kind": "Leased", "data": data});
    assert_stores("port", &leased(json!({"n": 1, "u": 7})), &leased(json!({"n": 2})));
}

#[test]
fn flattened_option_that_ends_with_its_status_drops_unknown_members() {
    assert_stores("named_lease", &json!({"name": "leased", "n": 1, "u": 7}), &json!({"name": "free"}));
}

#[test]
fn struct_of_two_enums_keeps_unknown_members() {
    let link = json!({"status": "Up", "route": {"kind": "Closed"}, "u": 7});
    assert_stores("link", &link, &with(link.clone(), "status", json!("Down")));
}

#[test]
fn struct_with_a_handwritten_encoder_or_decoder_keeps_unknown_members() {
    assert_stores("site", &json!({"name": "a", "u": 7}), &json!({"name": "b", "u": 7}));
    let site = |name| json!({"name": "", "inner": {"name": name, "u": 7}});
    assert_stores("named_site", &site("a"), &site("b"));
    assert_stores("buffered", &json!({"inner": {"number": 1}, "u": 7}), &json!({"inner": {"n": 2}, "u": 7}));
    assert_stores("rack", &json!({"n": 1, "u": 7}), &json!({"n": 2, "u": 7}));
}

#[test]
fn changed_option_drops_unknown_members() {
    assert_stores("lease", &json!({"n": 1, "u": 7}), &json!({"n": 2}));
}

#[test]
fn alias_beside_an_unknown_member_is_renamed() {
    for n in [1, 2] {
        assert_stores("count", &json!({"number": 1, "u": 7}), &json!({"n": n, "u": 7}));
        assert_stores("named_lease", &json!({"name": "", "number": 1, "u": 7}), &json!({"name": "", "n": n, "u": 7}));
    }
}

#[test]
fn member_before_a_flattened_enum_outlasts_its_variants() {
    let route = |kind, name| json!({"name": name, "kind": kind, "ip": "127.0.0.1", "load": {"n": 1}, "u": 7});
    let mut stored =
        r#"{"t":6,"name":"a","u":7,"kind":"Direct","ip":"127.0.0.1","load":{"number":1},"v":8}"#.to_owned();
    for changed in [route("Direct", "b"), route("Relayed", "b"), json!({"name": "c", "kind": "Closed"})] {
        stored = store("named_route", &stored, &changed);
    }
    assert_eq!(stored, r#"{"t":6,"name":"c","u":7,"kind":"Closed"}"#);
}

#[test]
fn member_that_an_editor_has_sorted_before_its_tag_ends_with_its_variant() {
    let sorted = r#"{"a":7,"ip":"127.0.0.1","kind":"Direct","load":{"n":1},"name":""}"#;
    assert_stores("named_route", sorted, &json!({"name": "", "kind": "Closed"}));
    let renamed = store("named_route", sorted, &with(sorted.parse().unwrap(), "name", json!("b")));
    assert_stores("named_route", &renamed, &json!({"name": "", "kind": "Closed"}));
}

#[test]
fn map_with_values_of_several_variants_keeps_its_unchanged_parts() {
    let taken = json!({"Taken": {"n": 1, "u": 7}});
    let rooms = |first| json!({"a": {"Closed": "x".repeat(99)}, "b": {"Divided": {"a": first, "b": taken}}});
    assert_stores("rooms", &rooms(json!("Free")), &rooms(json!({"Taken": {"n": 2}})));
}

#[test]
fn unknown_member_with_the_name_of_another_structs_alias_is_kept() {
    for pairs in [1, 20] {
        let pair = |name: &str| [json!({"Count": {name: 1}}), json!({"Retry": {"n": 1, "number": 7}})];
        let assets = |name| (0..pairs).flat_map(|_| pair(name)).collect::<Value>();
        assert_stores("assets", &assets("number"), &assets("n"));
    }
}
