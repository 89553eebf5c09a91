//! Finds the [`Shape`] of a type by probing its `Deserialize` once per place. It needs no JSON Schema.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::de::DeserializeOwned;

use super::origin::AcceptedCode;
use super::probe::{Names, Node, Probe, Reader, Reply, Turnoff, read};
use super::{Member, Shape};

/// Maximum nesting of a shape. Its JSON then stays below the 128 levels that `serde_json` reads.
const DEPTH_MAX: usize = 24;
/// Maximum number of places in one shape. Further ones are opaque.
const PLACES_MAX: usize = 10_000;

/// The types of a collection's entries.
#[derive(Clone, Copy)]
struct EntryTypes {
    /// `None` for a log.
    key: Option<Reader>,
    value: Reader,
}

thread_local! {
    /// The collection that failed to load last. Collections read raw JSON, so a probe cannot see their types.
    static COLLECTION: Cell<Option<EntryTypes>> = const { Cell::new(None) };
}

/// Reports that a `Map<K, V>` failed to load.
#[cold]
pub(crate) fn saw_map<K: DeserializeOwned, V: DeserializeOwned>() {
    COLLECTION.set(Some(EntryTypes { key: Some(read::<K>), value: read::<V> }));
}

/// Reports that a `Log<T>` failed to load.
#[cold]
pub(crate) fn saw_log<T: DeserializeOwned>() {
    COLLECTION.set(Some(EntryTypes { key: None, value: read::<T> }));
}

pub(super) fn shape(reader: Reader) -> Shape {
    Tracer::new(reader, AcceptedCode::Any, 0).shape()
}

pub(crate) fn shape_of<T: DeserializeOwned>() -> Shape {
    shape(read::<T>)
}

/// Returns the shape of one member, even if `flatten` hides the shape of its struct.
pub(super) fn member_shape(reader: Reader, name: &'static str) -> Shape {
    Tracer::new(reader, AcceptedCode::Any, 0).child(Turnoff::Named(name))
}

/// Returns the shape of the type, or of its `member`. A build that aborts gives no samples to handwritten code.
pub(super) fn recoverable_shape(reader: Reader, member: Option<&'static str>) -> Shape {
    let accepted = if crate::panics::can_be_caught() { AcceptedCode::Any } else { AcceptedCode::Derived("") };
    let mut tracer = Tracer::new(reader, accepted, 0);
    match member {
        Some(name) => tracer.child(Turnoff::Named(name)),
        None => tracer.shape(),
    }
}

/// Returns a shape in which every type with handwritten code is opaque. Such code receives no samples.
pub(crate) fn derived_shape<T: DeserializeOwned>() -> Shape {
    Tracer::new(read::<T>, AcceptedCode::Derived(""), 0).shape()
}

struct Tracer {
    reader: Reader,
    accepted: AcceptedCode,
    path: Vec<Turnoff>,
    /// The nesting at which `path` starts.
    depth: usize,
    /// The structs and enums around the end of `path`, outermost first.
    enclosing: Vec<&'static str>,
    places: usize,
}

impl Tracer {
    fn new(reader: Reader, accepted: AcceptedCode, depth: usize) -> Self {
        Self { reader, accepted, path: Vec::new(), depth, enclosing: Vec::new(), places: 0 }
    }

    fn probe(&self) -> Reply {
        COLLECTION.set(None);
        // A manual `Deserialize` may panic on a sample.
        let outcome = catch_unwind(AssertUnwindSafe(|| (self.reader)(Probe::along(&self.path, self.accepted))));
        outcome.ok().and_then(Result::err).unwrap_or(Reply::Refused)
    }

    fn at<T>(&mut self, turnoff: Turnoff, visit: impl FnOnce(&mut Self) -> T) -> T {
        self.path.push(turnoff);
        let result = visit(self);
        self.path.pop();
        result
    }

    fn ask(&mut self, question: Turnoff) -> Reply {
        self.at(question, |tracer| tracer.probe())
    }

    fn child(&mut self, turnoff: Turnoff) -> Shape {
        self.at(turnoff, Self::shape)
    }

    fn shape(&mut self) -> Shape {
        self.places += 1;
        let depth = self.depth + self.path.len();
        if self.places > PLACES_MAX || depth > DEPTH_MAX {
            return Shape::Opaque;
        }
        let Reply::Reached(node) = self.probe() else { return Shape::Opaque };
        match node {
            Node::Leaf(shape) => shape,
            Node::Raw => {
                let trace = |reader| Box::new(Self::new(reader, self.accepted, depth + 1).shape());
                match COLLECTION.take() {
                    Some(EntryTypes { key: Some(key), value }) => Shape::DurableMap(trace(key), trace(value)),
                    Some(EntryTypes { key: None, value }) => Shape::DurableLog(trace(value)),
                    None => Shape::Any,
                }
            }
            Node::Option => Shape::Option(Box::new(self.child(Turnoff::Inner))),
            Node::List => Shape::List(Box::new(self.child(Turnoff::Element(0)))),
            Node::Tuple(len) => Shape::Tuple((0..len).map(|index| self.child(Turnoff::Element(index))).collect()),
            Node::Map => match self.child(Turnoff::Inner) {
                // A struct with `flatten` asks for a map.
                Shape::Opaque => Shape::Opaque,
                key => Shape::Map(Box::new(key), Box::new(self.child(Turnoff::Value))),
            },
            Node::Struct { rust_type: None, members } => self.structure(members),
            Node::Struct { rust_type: Some(name), members } => self.within(name, |tracer| tracer.structure(members)),
            Node::Enum { rust_type, variants } => self.within(rust_type, |tracer| tracer.enumeration(variants)),
        }
    }

    fn within(&mut self, rust_type: &'static str, trace: impl FnOnce(&mut Self) -> Shape) -> Shape {
        if let Some(distance) = self.enclosing.iter().rev().position(|outer| *outer == rust_type) {
            return Shape::Recursive(distance);
        }
        self.enclosing.push(rust_type);
        let shape = trace(self);
        self.enclosing.pop();
        shape
    }

    fn enumeration(&mut self, names: Names) -> Shape {
        let groups = self.group_aliases(names);
        Shape::Enum(groups.iter().map(|names| self.member(names)).collect())
    }

    fn structure(&mut self, names: Names) -> Shape {
        let (required, is_complete) = self.required(names);
        let mut members = Vec::new();
        for names in self.group_aliases(names) {
            let mut member = self.member(&names);
            let may_be_required = !is_complete && !matches!(member.shape, Shape::Option(_));
            member.is_required = may_be_required || names.iter().any(|name| required.contains(name));
            // Serde reports a duplicate under the member's own name.
            if names.len() > 1
                && let Reply::Duplicate(name) = self.ask(Turnoff::Offer(vec![names[0]; 2]))
            {
                member.written = Some(name.to_owned());
            }
            members.push(member);
        }
        let is_strict = matches!(self.ask(Turnoff::Offer(vec!["$unknown"])), Reply::UnknownMember);
        Shape::Struct { members, is_strict }
    }

    fn member(&mut self, names: &[&'static str]) -> Member {
        Member {
            names: names.iter().map(|name| (*name).to_owned()).collect(),
            written: (names.len() == 1).then(|| names[0].to_owned()),
            is_required: false,
            shape: self.child(Turnoff::Named(names[0])),
        }
    }

    /// Returns the required members, and whether they are all known. A member that refuses its sample ends the search.
    fn required(&mut self, names: Names) -> (Vec<&'static str>, bool) {
        let mut required = Vec::new();
        loop {
            match self.ask(Turnoff::Offer(required.clone())) {
                Reply::Missing(name) if names.contains(&name) && !required.contains(&name) => required.push(name),
                reply => return (required, matches!(reply, Reply::Accepted)),
            }
        }
    }

    /// Returns the names of each member or variant.
    fn group_aliases(&mut self, names: Names) -> Vec<Vec<&'static str>> {
        let mut groups: Vec<(String, Vec<&'static str>)> = Vec::new();
        for &name in names {
            let identity = match self.ask(Turnoff::Identify(name)) {
                Reply::Identity(identity) => identity,
                _ => name.to_owned(),
            };
            match groups.iter_mut().find(|(known, _)| *known == identity) {
                Some((_, aliases)) => aliases.push(name),
                None => groups.push((identity, vec![name])),
            }
        }
        groups.into_iter().map(|(_, names)| names).collect()
    }
}
