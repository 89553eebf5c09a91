//! Finds the values that one type can write and another cannot read, or does not keep.

use abide_sdk::host::outline::{Member, Shape};

/// The reason of a difference at a member that the writer lacks.
pub(in crate::check) const REQUIRED_MEMBER: &str = "it requires this member, which is not written";
const UNKNOWN_MEMBER: &str = "it does not know this member";
const DENIED_MEMBER: &str = "the struct denies unknown members";

/// The consequence for a written value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::check) enum Effect {
    Unreadable,
    Dropped,
    /// The value is kept, but the reader has another member that may stand for it.
    Superseded,
    /// The value is kept, and the reader has no other member for it.
    Hidden,
    Unknown,
}

#[derive(Debug)]
pub(in crate::check) struct Difference {
    pub(in crate::check) path: String,
    pub(in crate::check) effect: Effect,
    pub(in crate::check) reason: String,
}

impl Difference {
    /// Returns whether the reader lacks the written member at this path.
    pub(in crate::check) fn is_unknown_member(&self) -> bool {
        matches!(self.effect, Effect::Superseded | Effect::Hidden)
            || [UNKNOWN_MEMBER, DENIED_MEMBER].contains(&self.reason.as_str())
    }
}

/// The use of the compared types.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::check) enum Root {
    State,
    Argument,
}

/// Decides the fate of the members that a reader does not know.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    /// The struct of an object. Unknown fields are kept, and renamed ones are followed.
    Object,
    /// A struct that is always present at its path. Unknown members are kept.
    Fixed,
    /// A value in a list, map, option, variant, entry or argument. Unknown members are dropped.
    Movable,
}

pub(in crate::check) fn differences(root: Root, path: &str, writer: &Shape, reader: &Shape) -> Vec<Difference> {
    let mut found = Differences(Vec::new());
    let position = if root == Root::State { Position::Object } else { Position::Movable };
    found.compare(path, position, writer, reader);
    found.0
}

struct Differences(Vec<Difference>);

impl Differences {
    fn add(&mut self, path: &str, effect: Effect, reason: String) {
        self.0.push(Difference { path: path.to_owned(), effect, reason });
    }

    fn compare(&mut self, path: &str, position: Position, writer: &Shape, reader: &Shape) {
        use Shape::{Any, DurableLog, DurableMap, Enum, List, Map, Opaque, Recursive, Struct, Text, Tuple, Unit};
        let element = format!("{path}[]");
        match (writer, reader) {
            (_, Any) | (Unit, Shape::Option(_)) => {}
            (Shape::Option(writer), Shape::Option(reader)) => self.compare(path, Position::Movable, writer, reader),
            (Opaque, _) | (_, Opaque) => {
                let reason = "a type hides its structure, as tagged and untagged enums and `flatten` do";
                self.add(path, Effect::Unknown, reason.to_owned());
            }
            (writer, Shape::Option(reader)) => self.compare(path, Position::Movable, writer, reader),
            (Recursive(_), _) | (_, Recursive(_)) if writer != reader => {
                self.add(path, Effect::Unknown, "the recursion of the type has changed".to_owned());
            }
            (Text(written), Text(read)) if written != read && read != "String" => {
                self.add(path, Effect::Unknown, format!("a `{written}` is read as a `{read}`"));
            }
            // A collection converts the plain list or map that it replaces.
            (List(writer), List(reader) | DurableLog(reader)) | (DurableLog(writer), DurableLog(reader)) => {
                self.compare(&element, Position::Movable, writer, reader);
            }
            (Map(written_key, writer), Map(read_key, reader) | DurableMap(read_key, reader))
            | (DurableMap(written_key, writer), DurableMap(read_key, reader)) => {
                self.compare(&format!("{path}[key]"), Position::Movable, written_key, read_key);
                self.compare(&element, Position::Movable, writer, reader);
            }
            (Tuple(written), Tuple(read)) if written.len() == read.len() => {
                for (index, (writer, reader)) in written.iter().zip(read).enumerate() {
                    self.compare(&join(path, &index.to_string()), Position::Movable, writer, reader);
                }
            }
            (Tuple(written), List(reader)) => {
                written.iter().for_each(|writer| self.compare(&element, Position::Movable, writer, reader));
            }
            (Struct { members: written, .. }, Struct { members: read, is_strict }) => {
                // A struct that contains itself also appears in a list or an option.
                let is_nested = position == Position::Fixed && written.iter().any(|it| is_recursive(&it.shape));
                self.members(path, if is_nested { Position::Movable } else { position }, written, read, *is_strict);
            }
            // An object without fields keeps all of them.
            (Struct { .. }, Unit) | (Unit, Struct { .. }) if position == Position::Object => {}
            (Enum(written), Enum(read)) => self.variants(path, written, read),
            _ if holds(reader, writer) => {}
            _ => self.add(path, Effect::Unreadable, format!("{} is read as {}", describe(writer), describe(reader))),
        }
    }

    fn members(&mut self, path: &str, position: Position, written: &[Member], read: &[Member], is_strict: bool) {
        let inner = if position == Position::Movable { Position::Movable } else { Position::Fixed };
        let added = read.iter().find(|member| !written.iter().any(|other| shares_name(member, other)));
        for member in written {
            let path = join(path, name(member));
            let known = match position {
                Position::Object => read.iter().find(|other| shares_name(member, other)),
                Position::Fixed | Position::Movable => read.iter().find(|other| accepts(other, member)),
            };
            let is_renamed = read.iter().any(|other| shares_name(member, other));
            match known {
                Some(reader) => self.compare(&path, inner, &member.shape, &reader.shape),
                None if is_strict => self.add(&path, Effect::Unreadable, DENIED_MEMBER.to_owned()),
                None if is_renamed => self.add(&path, Effect::Dropped, "the member has another name".to_owned()),
                None if position == Position::Movable => {
                    self.add(&path, Effect::Dropped, UNKNOWN_MEMBER.to_owned());
                }
                None => match added {
                    Some(added) => {
                        self.add(&path, Effect::Superseded, format!("it lacks this name and adds `{}`", name(added)));
                    }
                    None => self.add(&path, Effect::Hidden, "it lacks this name".to_owned()),
                },
            }
        }
        for member in read.iter().filter(|member| member.is_required && position != Position::Object) {
            if !written.iter().any(|other| accepts(member, other)) {
                let reason = REQUIRED_MEMBER.to_owned();
                self.add(&join(path, name(member)), Effect::Unreadable, reason);
            }
        }
    }

    fn variants(&mut self, path: &str, written: &[Member], read: &[Member]) {
        for variant in written {
            let path = format!("{path}::{}", name(variant));
            match read.iter().find(|other| accepts(other, variant)) {
                Some(reader) => self.compare(&path, Position::Movable, &variant.shape, &reader.shape),
                None => {
                    let is_known = |name: &String| read.iter().any(|other| other.names.contains(name));
                    let unknown = variant.names.iter().find(|name| !is_known(name)).unwrap_or(&variant.names[0]);
                    self.add(&path, Effect::Unreadable, format!("it does not know the variant `{unknown}`"));
                }
            }
        }
    }
}

fn join(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}

fn name(member: &Member) -> &str {
    member.written.as_ref().or(member.names.first()).map_or("", String::as_str)
}

fn shares_name(one: &Member, other: &Member) -> bool {
    one.names.iter().any(|name| other.names.contains(name))
}

/// Returns whether `reader` knows each name under which `writer` may be written.
fn accepts(reader: &Member, writer: &Member) -> bool {
    match &writer.written {
        Some(name) => reader.names.contains(name),
        None => writer.names.iter().all(|name| reader.names.contains(name)),
    }
}

/// Returns whether `reader` holds every value of the scalar `writer`.
fn holds(reader: &Shape, writer: &Shape) -> bool {
    use Shape::{Enum, Float, Signed, Text, Unsigned};
    match (writer, reader) {
        (Signed(written), Signed(read)) | (Unsigned(written), Unsigned(read)) | (Float(written), Float(read)) => {
            written <= read
        }
        (Unsigned(written), Signed(read)) | (Signed(written) | Unsigned(written), Float(read)) => written < read,
        (Text(_), Text(_)) => true,
        (Enum(variants), Text(read)) => read == "String" && variants.iter().all(|it| it.shape == Shape::Unit),
        _ => writer == reader,
    }
}

fn is_recursive(shape: &Shape) -> bool {
    match shape {
        Shape::Recursive(_) => true,
        Shape::Option(inner) | Shape::List(inner) | Shape::Map(_, inner) => is_recursive(inner),
        Shape::Tuple(elements) => elements.iter().any(is_recursive),
        Shape::Struct { members, .. } | Shape::Enum(members) => members.iter().any(|it| is_recursive(&it.shape)),
        _ => false,
    }
}

fn describe(shape: &Shape) -> String {
    match shape {
        Shape::Any => "any JSON".to_owned(),
        Shape::Unit => "nothing".to_owned(),
        Shape::Bool => "`bool`".to_owned(),
        Shape::Signed(bits) => format!("`i{bits}`"),
        Shape::Unsigned(bits) => format!("`u{bits}`"),
        Shape::Float(bits) => format!("`f{bits}`"),
        Shape::Text(name) => format!("`{name}`"),
        Shape::Option(inner) => format!("an `Option` of {}", describe(inner)),
        Shape::List(_) => "a list".to_owned(),
        Shape::Tuple(elements) => format!("a tuple of {}", elements.len()),
        Shape::Map(..) => "a plain map".to_owned(),
        Shape::Struct { .. } => "a struct".to_owned(),
        Shape::Enum(_) => "an enum".to_owned(),
        Shape::DurableMap(..) => "a `Map`".to_owned(),
        Shape::DurableLog(_) => "a `Log`".to_owned(),
        Shape::Recursive(_) | Shape::Opaque => "another type".to_owned(),
    }
}
