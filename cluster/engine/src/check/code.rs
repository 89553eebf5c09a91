//! Describes the types and handlers of a build. A node publishes this, and a newer build reads it.

use std::collections::BTreeSet;

use abide_model::command::{Access, Form};
use abide_sdk::Registry;
use abide_sdk::host::outline::Shape;
use abide_sdk::host::{Executable, default_fields};
use abide_sdk::service::{Fields, Kind};
use serde::{Deserialize, Serialize};

use super::checker::guarded;
use super::interfaces::PublicIndex;
use crate::request::anonymous;

/// The context method of a gate.
const GATE: &str = "changed";

/// The build that a deploy replaces.
#[derive(Clone, Copy)]
pub(super) struct RunningBuild<'a> {
    /// `None` for snapshots.
    pub(super) code: Option<&'a BuildCode>,
    /// Whether the new build is the same program with the same bindings.
    pub(super) is_identical: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct BuildCode {
    pub(super) current: Vec<ServiceCode>,
    pub(super) kept: Vec<ServiceCode>,
    pub(super) public_indexes: Vec<PublicIndex>,
}

impl BuildCode {
    pub(super) fn of(registry: &Registry) -> Self {
        let indexes = registry.bound().flat_map(|service| {
            let public = service.indexes().into_iter().filter(|index| index.is_public);
            public.map(|index| PublicIndex::of(service.descriptor(), index))
        });
        Self {
            current: registry.bound().map(|service| ServiceCode::of(&**service)).collect(),
            kept: registry.bound_kept().map(|service| ServiceCode::of(&**service)).collect(),
            public_indexes: indexes.collect(),
        }
    }

    pub(super) fn service(&self, name: &str) -> Option<&ServiceCode> {
        self.current.iter().find(|service| service.name == name)
    }

    /// Returns the names of the fields of `service` that have the same shape in `other`.
    pub(super) fn same_fields(&self, other: &Self, service: &str) -> Vec<String> {
        let states = [self, other].map(|build| build.service(service).map(|code| &code.state));
        let [Some(Shape::Struct { members, .. }), Some(Shape::Struct { members: others, .. })] = states else {
            return Vec::new();
        };
        members.iter().filter(|member| others.contains(member)).flat_map(|member| member.names.clone()).collect()
    }

    /// Returns the current or kept code with exactly this version.
    pub(super) fn version(&self, name: &str, version: &str) -> Option<&ServiceCode> {
        self.current.iter().chain(&self.kept).find(|service| service.name == name && service.version == version)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ServiceCode {
    pub(super) name: String,
    pub(super) kind: String,
    /// Empty for code without versions.
    pub(super) version: String,
    pub(super) state: Shape,
    /// `None` for a service.
    pub(super) storage: Option<StorageCode>,
    pub(super) handlers: Vec<HandlerCode>,
}

impl ServiceCode {
    fn of(service: &dyn Executable) -> Self {
        let descriptor = service.descriptor();
        // Handlers that were written without the macros have no outline.
        let outline = service.outline();
        let handlers = descriptor.handlers.iter().enumerate().map(|(index, handler)| {
            let outline = outline.as_ref().and_then(|outline| outline.handler(&handler.name));
            let operations = outline.iter().flat_map(|outline| outline.operations);
            HandlerCode {
                name: handler.name.clone(),
                is_flow: handler.form == Form::Flow,
                is_shared: handler.access == Access::Shared,
                is_anonymous: anonymous::opens_handler(descriptor, index),
                argument: outline
                    .map_or(Shape::Opaque, |outline| outline.argument.map_or(Shape::Unit, |it| it.shape())),
                operations: operations
                    .map(|&(method, name)| FlowCall { method: method.into(), name: name.into() })
                    .collect(),
            }
        });
        let state = || outline.as_ref().and_then(|outline| outline.state).map_or(Shape::Opaque, |state| state.shape());
        let (kind, state) = match descriptor.kind {
            Kind::Service => ("service", Shape::Unit),
            Kind::Object => ("object", state()),
            Kind::Workflow => ("workflow", state()),
        };
        Self {
            name: descriptor.name.clone(),
            kind: kind.to_owned(),
            version: descriptor.version.clone(),
            state,
            storage: StorageCode::of(service),
            handlers: handlers.collect(),
        }
    }

    pub(super) fn handler(&self, name: &str) -> Option<&HandlerCode> {
        self.handlers.iter().find(|handler| handler.name == name)
    }

    pub(super) fn flows(&self) -> impl Iterator<Item = &HandlerCode> {
        self.handlers.iter().filter(|handler| handler.is_flow)
    }
}

/// The treatment of stored fields that the shape of a struct does not show.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct StorageCode {
    pub(super) has_migrate: bool,
    pub(super) removed: BTreeSet<String>,
    pub(super) aliases: BTreeSet<String>,
    pub(super) written: BTreeSet<String>,
    /// The fields with `skip_serializing`.
    pub(super) unwritten: BTreeSet<String>,
}

impl StorageCode {
    fn of(service: &dyn Executable) -> Option<Self> {
        if !service.descriptor().kind.is_keyed() {
            return None;
        }
        let layout = guarded(|| service.instantiate(&Fields::new()).map(|instance| instance.layout())).ok()?.ok()?;
        let written: BTreeSet<_> = guarded(|| default_fields(service)).ok()?.ok()?.into_keys().collect();
        let declared = layout.fields.iter().map(|field| field.name.to_owned());
        Some(Self {
            has_migrate: layout.migrate.is_some(),
            removed: layout.removed.iter().copied().map(str::to_owned).collect(),
            aliases: layout.fields.iter().flat_map(|field| field.aliases).copied().map(str::to_owned).collect(),
            unwritten: declared.filter(|name| !written.contains(name)).collect(),
            written,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct HandlerCode {
    pub(super) name: String,
    pub(super) is_flow: bool,
    pub(super) is_shared: bool,
    pub(super) is_anonymous: bool,
    pub(super) argument: Shape,
    /// The calls of context methods in the text of a flow.
    pub(super) operations: Vec<FlowCall>,
}

impl HandlerCode {
    /// Returns whether the argument may have the part at `path`, such as `.parts[].tax`.
    pub(super) fn may_read(&self, path: &str) -> bool {
        path.rsplit_once('.').is_none_or(|(_, name)| may_have_member(&self.argument, name.trim_end_matches("[]")))
    }

    /// Returns the signals that the handler's own text names with a literal.
    pub(super) fn signals(&self) -> impl Iterator<Item = &str> {
        let signals = self.operations.iter().filter(|call| call.method == "signal" && !call.name.is_empty());
        signals.map(|call| call.name.as_str())
    }

    /// Returns the gates that the handler's own text names with a literal.
    pub(super) fn gates(&self) -> impl Iterator<Item = &str> {
        let gates = self.operations.iter().filter(|call| call.is_gate() && !call.name.is_empty());
        gates.map(|call| call.name.as_str())
    }
}

fn may_have_member(shape: &Shape, name: &str) -> bool {
    match shape {
        Shape::Any | Shape::Opaque | Shape::Map(..) => true,
        Shape::Option(inner) | Shape::List(inner) => may_have_member(inner, name),
        Shape::Tuple(elements) => elements.iter().any(|element| may_have_member(element, name)),
        Shape::Struct { members, .. } | Shape::Enum(members) => members
            .iter()
            .any(|member| member.names.iter().any(|known| known == name) || may_have_member(&member.shape, name)),
        _ => false,
    }
}

/// A call of a method of `Flow`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FlowCall {
    method: String,
    /// The literal name of a step, gate, signal or promise, or else empty.
    name: String,
}

impl FlowCall {
    pub(super) fn is_gate(&self) -> bool {
        self.method == GATE
    }
}

impl std::fmt::Display for FlowCall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.name.as_str() {
            "" => write!(f, "`cx.{}(…)`", self.method),
            name => write!(f, "`cx.{}({name:?})`", self.method),
        }
    }
}
