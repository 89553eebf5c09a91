//! Warns of the random defaults that a flow cannot journal, because only a type with `Serialize` shows their values.
//!
//! Signals, awakeables, promises and the results of calls need no `Serialize`. The type of a missing member is then
//! the only hint: the default of a UUID or a time is rarely constant, while that of a text or a number nearly always is.
//!
//! The warning misses members that serde hides, as with `tag`, `flatten` or `with`.

use std::any::{TypeId, type_name};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use serde::de::DeserializeOwned;

use crate::json::members::{Members, parse_elements};
use crate::shape::{Member, Shape, derived_shape};
use crate::warned::WarnedSubjects;
use crate::{panics, polling};

/// The names that the shapes of uuid, chrono and jiff have.
const IDS_AND_TIMES: [&str; 5] = ["Uuid", "DateTime", "NaiveDate", "Timestamp", "Date"];

thread_local! {
    /// The shape of each type, or `None` if it contains no UUID and no time.
    static SHAPES: RefCell<BTreeMap<TypeId, Option<Rc<Shape>>>> = const { RefCell::new(BTreeMap::new()) };
}

/// Warns once per type and member. Does nothing in a step or outside of a flow. Runs user code.
pub(crate) fn examine<T: DeserializeOwned + 'static>(json: &[u8]) {
    // User code may panic while its shape is traced.
    if json.contains(&b'{') && polling::is_journaling() && panics::can_be_caught() {
        let shape = cached_shape(TypeId::of::<T>(), derived_shape::<T>);
        if let (Some(shape), Ok(json)) = (shape, str::from_utf8(json)) {
            warn_of_missing(&shape, json, type_name::<T>());
        }
    }
}

fn cached_shape(key: TypeId, trace: fn() -> Shape) -> Option<Rc<Shape>> {
    SHAPES.with_borrow(|shapes| shapes.get(&key).cloned()).unwrap_or_else(|| {
        let shape = Some(polling::outside(trace)).filter(|shape| shape.has_part(is_id_or_time)).map(Rc::new);
        SHAPES.with_borrow_mut(|shapes| shapes.insert(key, shape.clone()));
        shape
    })
}

fn warn_of_missing(shape: &Shape, json: &str, rust_type: &str) {
    static WARNED: WarnedSubjects = WarnedSubjects::new();
    if let Some(member) = missing_suspect(shape, json).and_then(|it| it.written.as_ref().or(it.names.first()))
        && WARNED.insert([rust_type, member])
    {
        tracing::warn!(
            rust_type,
            member,
            "a flow received a value without this member, and a random default changes at each replay: make the member \
             an `Option`, and fill it with `cx.random_u128` or `cx.now`"
        );
    }
}

fn is_id_or_time(shape: &Shape) -> bool {
    matches!(shape, Shape::Text(rust_type) if IDS_AND_TIMES.contains(&rust_type.as_str()))
}

fn missing_suspect<'a>(shape: &'a Shape, json: &str) -> Option<&'a Member> {
    match shape {
        Shape::Option(inner) => missing_suspect(inner, json),
        Shape::List(inner) => parse_elements(json)?.into_iter().find_map(|part| missing_suspect(inner, part)),
        Shape::Struct { members, .. } => {
            let given = Members::parse(json)?;
            members.iter().find_map(|member| match member.names.iter().find_map(|name| given.get(name)) {
                Some(part) => missing_suspect(&member.shape, part),
                None => is_id_or_time(&member.shape).then_some(member),
            })
        }
        Shape::Map(..) | Shape::Enum(_) => {
            Members::parse(json)?.ordered.iter().find_map(|(name, part)| missing_suspect(shape.member(name), part))
        }
        _ => None,
    }
}
