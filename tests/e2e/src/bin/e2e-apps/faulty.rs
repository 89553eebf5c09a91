//! The bank sample beside handlers with a [trap](e2e::trap) in each kind of user code.

mod crowd;

use std::process::ExitCode;

use abide::prelude::*;
use e2e::ledger;
use e2e::trap::{Place, pass};
use rustix::process::{Resource, Rlimit, setrlimit};
use samples::bank::Account;

/// The key of the traps, as an argument.
#[derive(serde::Serialize, serde::Deserialize)]
#[serde(from = "String")]
struct KeyArgument(String);

impl From<String> for KeyArgument {
    fn from(key: String) -> Self {
        pass(Place::Argument, &key);
        Self(key)
    }
}

/// The key of the traps, as a field of the state.
#[derive(Default, serde::Deserialize)]
#[serde(from = "String")]
struct KeyField(String);

impl From<String> for KeyField {
    fn from(key: String) -> Self {
        pass(Place::State, &key);
        Self(key)
    }
}

impl serde::Serialize for KeyField {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        pass(Place::Serialize, &self.0);
        serializer.serialize_str(&self.0)
    }
}

/// Its code is derived, so its object stays in memory until an eviction.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct DroppedKey(String);

impl Drop for DroppedKey {
    fn drop(&mut self) {
        pass(Place::Drop, &self.0);
    }
}

/// The key of the traps, as a result.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
#[serde(into = "String")]
struct KeyOutput(String);

impl From<KeyOutput> for String {
    fn from(key: KeyOutput) -> Self {
        pass(Place::Serialize, &key.0);
        key.0
    }
}

fn migrate(fields: &mut abide::service::Fields) {
    if let Some(key) = fields.get("key").and_then(|json| serde_json::from_slice::<String>(&json[..]).ok()) {
        pass(Place::Migrate, &key);
    }
}

fn authorize<T>(_state: &T, request: &AccessRequest) -> bool {
    pass(Place::Authorize, request.key());
    true
}

/// Declares equal types. Nodes count faults by handler, so places that shared a type would influence each other.
macro_rules! faulty_objects {
    ($field:ident: $($name:ident),*) => {
        $(
            #[object(own_default, migrate = migrate)]
            struct $name {
                key: $field,
            }

            impl Default for $name {
                fn default() -> Self {
                    pass(Place::Default, stringify!($name));
                    Self { key: $field::default() }
                }
            }

            #[handlers]
            impl $name {
                fn write(&mut self, cx: &mut Turn, key: KeyArgument) {
                    pass(Place::Turn, &key.0);
                    cx.object::<Tally>(&key.0).push(1).send();
                    self.key.0 = key.0;
                }

                fn read(&self, _cx: &Read, key: KeyArgument) -> KeyOutput {
                    pass(Place::Read, &key.0);
                    ledger::note(&format!("read {}", key.0)).expect("the ledger can be written");
                    KeyOutput(key.0)
                }

                async fn flow(&mut self, cx: &mut Flow, key: KeyArgument) -> Result<(), Terminal> {
                    cx.run("before", || async { Ok(()) }).await?;
                    pass(Place::Flow, &key.0);
                    cx.run("work", || async {
                        pass(Place::Step, &key.0);
                        Ok(())
                    })
                    .await?;
                    cx.object::<Tally>(&key.0).push(1).send();
                    Ok(())
                }
            }
        )*
    };
}

faulty_objects!(KeyField: InTurn, InRead, InFlow, InStep, InMigrate, InArgument, InState, InSerialize, InDefault);
faulty_objects!(DroppedKey: InDrop);

#[object(authorize = authorize)]
struct InAuthorize {}

#[handlers]
impl InAuthorize {
    fn write(&mut self, cx: &mut Turn, key: String) {
        cx.object::<Tally>(&key).push(1).send();
    }

    fn read(&self, _cx: &Read, key: String) -> String {
        key
    }
}

#[service]
struct InKeyless;

#[handlers]
impl InKeyless {
    async fn block(&self, cx: &mut Flow, key: String) -> Result<(), Terminal> {
        cx.run_blocking("work", move || {
            pass(Place::Step, &key);
            Ok(())
        })
        .await
    }

    fn write(&self, cx: &mut Turn, key: String) {
        pass(Place::Keyless, &key);
        cx.object::<Tally>(&key).push(1).send();
    }
}

#[object(index(by_owner(owner), public, authorize = authorize_query))]
struct InIndex {
    owner: String,
}

fn authorize_query(request: &abide::IndexRequest) -> bool {
    pass(Place::Index, &request.value::<String>("owner").unwrap_or_default());
    true
}

#[handlers]
impl InIndex {
    fn write(&mut self, _cx: &mut Turn, owner: String) {
        self.owner = owner;
    }
}

#[derive(serde::Serialize, serde::Deserialize)]
struct RelayTarget {
    service: String,
    key: String,
}

/// A client of `InArgument`. Its own client reads the argument back, so the trap would stop the sender instead.
#[object(name = "InArgument")]
struct ArgumentStub {}

#[handlers]
impl ArgumentStub {
    fn write(&mut self, _cx: &mut Turn, _key: String) {}
}

#[service]
struct Relay;

#[handlers]
impl Relay {
    fn forward(&self, cx: &mut Turn, target: RelayTarget) {
        let RelayTarget { service, key } = target;
        let argument = KeyArgument(key.clone());
        match service.as_str() {
            "InTurn" => cx.object::<InTurn>(&key).write(argument).send(),
            "InKeyless" => cx.service::<InKeyless>().write(key).send(),
            "InRead" => cx.object::<InRead>(&key).read(argument).send(),
            "InFlow" => cx.object::<InFlow>(&key).flow(argument).send(),
            "InStep" => cx.object::<InStep>(&key).flow(argument).send(),
            "InMigrate" => cx.object::<InMigrate>(&key).write(argument).send(),
            "InArgument" => cx.object::<ArgumentStub>(&key).write(key).send(),
            "InState" => cx.object::<InState>(&key).write(argument).send(),
            "InSerialize" => cx.object::<InSerialize>(&key).write(argument).send(),
            "InDefault" => cx.object::<InDefault>(&key).write(argument).send(),
            "InDrop" => cx.object::<InDrop>(&key).write(argument).send(),
            other => panic!("`{other}` takes no messages"),
        }
    }
}

/// A healthy object. Each faulty handler that commits adds an entry under its key.
#[object]
struct Tally {
    entries: Vec<u64>,
}

#[handlers]
impl Tally {
    fn push(&mut self, _cx: &mut Turn, entry: u64) {
        self.entries.push(entry);
    }

    async fn push_in_flow(&mut self, cx: &mut Flow, entry: u64) -> Result<(), Terminal> {
        let entry = cx.run("copy", || async { Ok(entry) }).await?;
        self.entries.push(entry);
        Ok(())
    }

    fn entries(&self, _cx: &Read) -> Vec<u64> {
        self.entries.clone()
    }
}

pub(crate) fn serve() -> ExitCode {
    setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) }).expect("a limit can be lowered");
    abide::Server::builder()
        .bind::<Account>()
        .bind::<Tally>()
        .bind::<Relay>()
        .bind::<crowd::Crowd>()
        .bind::<InTurn>()
        .bind::<InKeyless>()
        .bind::<InRead>()
        .bind::<InFlow>()
        .bind::<InStep>()
        .bind::<InAuthorize>()
        .bind::<InIndex>()
        .bind::<InMigrate>()
        .bind::<InArgument>()
        .bind::<InState>()
        .bind::<InSerialize>()
        .bind::<InDefault>()
        .bind::<InDrop>()
        .serve()
}
