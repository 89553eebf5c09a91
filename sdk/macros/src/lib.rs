//! The attributes `#[object]`, `#[service]`, `#[workflow]` and `#[handlers]` of Abide.
//!
//! The macros implement the public traits `Entity`, `Handlers` and `Callable` of `abide-sdk` and generate a typed
//! client. In exclusive flows, they insert a call before every `.await` that journals changed state.
//!
//! They report all mistakes that are visible in the syntax. Trait bounds with custom diagnostics catch the rest.
//! `#[handlers]` cannot see whether a struct is a workflow, so bounds and the constant `Entity::KIND` check that at
//! compile time.

#![warn(missing_docs)]

mod awaits;
mod boxed;
mod client;
mod dispatch;
mod duration;
mod entity;
mod guards;
mod handler_error;
mod handlers;
mod hash_order;
mod header_reads;
mod helper;
mod index_value;
mod indexes;
mod kept;
mod layout;
mod names;
mod namesakes;
mod options;
mod outline;
mod own_default;
mod presence;
mod provided;
mod save;
mod signature;
mod state_schema;
mod stream;
mod test;

use proc_macro::TokenStream;

/// Makes a struct an object: its fields are the state of each key, stored by name as JSON.
///
/// `Serialize`, `Deserialize` and `Default` are derived unless you derive them; put your derives below `#[object]`. An
/// `impl Default` in the same module replaces the derive, and sets the state of new keys.
///
/// A write is refused if a field would not load. A field is stored even if `skip_serializing_if` omits it.
/// Fields with `skip` or `skip_serializing` are not state. Neither is a field of type `abide::Provided<T>`, which holds
/// a dependency.
///
/// # Options
/// All are optional. Durations are `500ms`, `10s`, `5m`, `1h 30m`, `7d`; rates `100/s`, `5/m`, `10/30s`.
///
/// | option | meaning |
/// |---|---|
/// | `name = "…"` | the service name, by default the struct's name |
/// | `was = "Basket"`, `was = ["Basket", "Cart"]` | the earlier names of a renamed type, with the first one first; see below |
/// | `version = 2` | a number or string that pins flows to the code they started on; without it they continue on the current code |
/// | `private` | the ingress does not serve it, but handlers and typed requests of the trusted client can call it; for one handler: `#[handler(private)]` |
/// | `own_default` | do not derive `Default`; needed if your `impl` is in another module, behind `#[cfg]`, or written by a macro |
/// | `migrate = path`, `removed = ["field"]` | see below |
/// | `index(by_status(status, placed_at))` | an index on one to four fields; see below |
/// | `retention = "7d"` | how long results are kept |
/// | `journal_retention = "1d"` | how long journals of completed flows are kept |
/// | `state_ttl = "30d"` | state expires this long after its last change |
/// | `retry(initial = "1s", factor = 2.0, max_interval = "1m", max_attempts = 5, exhausted = "pause")` | the retry policy |
/// | `priority = "high"` | a busy object runs `"high"` exclusive handlers first, then `"normal"`, then `"low"` |
/// | `request_priority = true` | requests from outside may choose their priority; without it only other handlers may |
/// | `credentials = ["authorization", "cookie"]` | the credential headers that handlers receive if they read headers, by default these two; they are stored with the request, and `[]` removes them |
/// | `require = "billing"` | the role or claim that a caller's token must have; other callers get 403 |
/// | `authorize = path` | a `fn(&Self, &AccessRequest) -> bool` that decides on every request from outside; refused callers get 403 |
/// | `concurrency = 10` | maximum concurrent attempts of flows per node; `Limit` holds for the whole cluster |
/// | `eager_steps = true` | a step starts before earlier results commit, so a crash may repeat up to 16 consecutive steps |
/// | `overdue_after = "10m"` | the time that an invocation may take; longer work is reported as a problem, but continues |
/// | `rate = "100/s"`, `key_rate = "5/s"` | maximum request rate per node, in total and per key |
///
/// # Indexes
/// `index(by_status(status, placed_at))` generates the function `by_status()`, which starts a query for `find` or
/// `count`. `#[index]` on the field `customer` stands for `index(by_customer(customer))`. Both forms take options:
///
/// | option | meaning |
/// |---|---|
/// | `counted` | stores a count for each value of the first field |
/// | `unique` | a turn fails with 409 if another object has its value; for one `Option` field of an object |
/// | `public` | outside callers may query the index |
/// | `anonymous` | they need no token, even with `auth.required` |
/// | `require = "agent"` | the role or claim that they must have, by default that of the type |
/// | `authorize = path` | a `fn(&IndexRequest) -> bool` that decides on each of their queries |
///
/// # When the name changes
/// With `was`, the type answers to all of its names. Everything stays stored under the first name, so state and work in
/// flight continue, also beside a build that knows only that name. Lists, metrics and SQL show the first name. Never
/// remove it from `was`.
///
/// # When the struct changes
/// Stored state is read into the current struct:
///
/// * A new field has its default in state that was stored without it.
/// * A stored field that the struct lacks is kept, because another build may use it. `removed = ["field"]` deletes it
///   at the next write.
/// * A renamed field keeps its value with `#[serde(alias = "old")]`, and moves to the new name at the next write. A
///   build that knows only the old name still reads and writes that value.
/// * A `BTreeMap` or `HashMap` field can become a `Map`, and a `Vec` or `VecDeque` a `Log`. The field converts at its
///   first change.
/// * For other changes, set `migrate = path` to a `fn(&mut Fields)` that updates the stored fields before they are
///   read. `Fields` maps names to JSON. The function runs on every read, so it must be deterministic and leave current
///   state unchanged. Give a converted value a new name, so that other builds notice the change.
/// * After `migrate` or `removed` has deleted a field, a build that uses it does not run on the object. Its calls get
///   503, and stored work waits.
#[proc_macro_attribute]
pub fn object(options: TokenStream, item: TokenStream) -> TokenStream {
    entity::expand(entity::Role::Object, options.into(), item.into())
        .unwrap_or_else(syn::Error::into_compile_error)
        .into()
}

/// Makes a struct a service: handlers without key and state.
///
/// Each invocation gets an instance by `Default`, which is derived unless it is derived already. A field of type
/// `abide::Provided<T>` holds a dependency.
/// `#[service(bound_with)]` leaves making instances to the function given to `bind_with`. Further options are those of
/// [`macro@object`] that do not concern state.
#[proc_macro_attribute]
pub fn service(options: TokenStream, item: TokenStream) -> TokenStream {
    entity::expand(entity::Role::Service, options.into(), item.into())
        .unwrap_or_else(syn::Error::into_compile_error)
        .into()
}

/// Makes a struct a workflow: its fields are the state of each key, and its handler `run` is executed once per key.
///
/// Only `run` changes the state. The other handlers can run during and after it, for as long as its result is kept.
/// `retention = "7d"` sets how long the result, state and promises are kept. All options of [`macro@object`] apply
/// except `state_ttl`.
#[proc_macro_attribute]
pub fn workflow(options: TokenStream, item: TokenStream) -> TokenStream {
    entity::expand(entity::Role::Workflow, options.into(), item.into())
        .unwrap_or_else(syn::Error::into_compile_error)
        .into()
}

/// Makes the methods of an `impl` block handlers, and writes a typed client named after the struct.
///
/// | on | signature | kind |
/// |---|---|---|
/// | objects | `fn h(&mut self, cx: &mut Turn, …)` | exclusive turn: one atomic commit |
/// | objects, workflows | `fn h(&self, cx: &Read, …)` | shared turn: reads only |
/// | objects | `async fn h(&mut self, cx: &mut Flow, …)` | exclusive flow: durable steps |
/// | workflows | `async fn run(&mut self, cx: &mut Flow, …)` | flow that is executed once per key; each workflow has one |
/// | all | `async fn h(&self, cx: &mut Flow, …)` | shared flow |
/// | services | `fn h(&self, cx: &mut Turn, …)` | turn |
///
/// A handler takes at most one argument. It is fallible when the last name of its return type ends with `Result`; the
/// error has to implement `HandlerError`. A method without a context is no handler, and neither is a [`macro@helper`].
///
/// A client can watch any shared turn of a key. A shared turn without an argument that returns `&Log<T>` publishes that
/// log as a stream. Its typed client takes the index of the first wanted entry and returns a `LogPage<T>`.
///
/// Your own types may be named `Turn`, `Read` or `Flow`; write the context as `abide::Turn` then. A helper that borrows
/// such a type exactly as a handler borrows its context belongs in another `impl` block.
///
/// `#[handler(…)]` sets the options of one method. `name = "…"` sets its name, `was = "…"` lists earlier ones, and
/// `private` hides it from the ingress. It also accepts the options of [`macro@object`], except `version`,
/// `own_default`, `index`, `migrate`, `removed` and `state_ttl`.
///
/// A handler that another method calls with its context needs `#[handler]`, even without options. Code that a replay
/// would get wrong does not compile either; [`macro@unchecked`] lists it.
///
/// `#[handler(anonymous)]` opens a shared turn to callers without a token. It replaces the type's `require`.
///
/// # Presence
/// `#[handler(presence = Cursor)]` lets clients join a shared turn of an object as members, who see each other. The
/// handler admits each member, and its result is that member's info. Each member also has a `Cursor`, which changes
/// without a commit. The typed client returns a `PresenceRequest` for such a handler.
///
/// `occupied = set_open` beside it names a private turn with one `bool`. That turn runs with `true` when the first
/// member has come, and with `false` when the last has gone. The two alternate, also through a crash.
///
/// # Earlier versions
/// Flows finish on the code that they started on. Put the old `async fn`s in another `impl` block under
/// `#[handlers(version = 1)]`, and give them their original names with `#[handler(name = "…")]`. For `Account` this
/// generates the type `AccountV1`; pass it to `keep` when building the server. All versions share the current struct.
///
/// Flows that started before the type had a version run on the kept version 1, if it has their handler. To choose
/// another version, write `#[handlers(version = "2026-11", unversioned)]`.
#[proc_macro_attribute]
pub fn handlers(options: TokenStream, item: TokenStream) -> TokenStream {
    handlers::expand(options.into(), item.into()).unwrap_or_else(syn::Error::into_compile_error).into()
}

/// Marks a method or a function that is a part of a handler. Clients cannot call it.
///
/// In an `async fn` with `&mut self`, changes of `self` commit at each `.await`, and `cx.save()` works as in the handler.
/// A plain method cannot commit, so a flow that awaits one with `&mut self` and its context does not compile.
///
/// A helper may have any arguments, generics and result, and may call other helpers. It belongs in any `impl` block of
/// the object or workflow, with or without `#[handlers]`. It commits nothing inside a step, or on a copy of the object.
///
/// Every helper iterates over a `HashMap` or `HashSet` in a fixed order, like a flow. A function without `self` commits
/// no state.
///
/// Flows in flight continue when a plain method gets the attribute.
#[proc_macro_attribute]
pub fn helper(options: TokenStream, item: TokenStream) -> TokenStream {
    helper::expand(options.into(), item.into()).unwrap_or_else(syn::Error::into_compile_error).into()
}

/// Allows code that [`macro@handlers`] and [`macro@helper`] would refuse. It belongs on a method, a statement or a
/// `match` arm.
///
/// | refused | write instead |
/// |---|---|
/// | a clock, a random number or a new UUID outside of a step | `cx.now()`, `cx.random()`, `cx.random_u128()` |
/// | Tokio's timers, `select!` or `spawn` outside of a step | `cx.sleep`, `cx.timeout`, `cx.race`, `cx.join` |
/// | a step that changes a variable of its flow | a step that returns the value |
/// | a call of a plain `async fn` with `&mut self` and the context | `#[abide::helper]` on that method |
/// | a call of a handler that has no attribute | `#[abide::helper]` on that method, or `#[handler]` to keep it public |
///
/// The attribute changes nothing at run time, so a replay must still request the same operations.
#[proc_macro_attribute]
pub fn unchecked(options: TokenStream, item: TokenStream) -> TokenStream {
    guards::expand_unchecked(options.into(), item.into()).unwrap_or_else(syn::Error::into_compile_error).into()
}

/// Lets an index sort an enum without fields, or a newtype.
///
/// An enum needs `Ord`, and is sorted by it. Its variants may have serde's `rename` and `alias`.
///
/// A newtype needs `PartialOrd`, and must have the order and the JSON of its content. A node compares both on sample
/// values, and does not start if they differ.
#[proc_macro_derive(IndexValue)]
pub fn derive_index_value(item: TokenStream) -> TokenStream {
    index_value::expand(item.into()).unwrap_or_else(syn::Error::into_compile_error).into()
}

/// Implements `HandlerError`, and the conversions that `?` needs in a flow.
///
/// | attribute | meaning |
/// |---|---|
/// | `#[code(402)]` on a variant | its HTTP status, from 400 to 599; a constant works too |
/// | `#[code(402)]` on the type | the status of a struct, or of the variants without their own |
/// | `#[code(transparent)]` on a variant | It wraps another `HandlerError`, and has that error's status. |
///
/// A variant whose only field is a `Terminal` needs no code. With it, `?` converts the errors of steps, sleeps, calls,
/// transactions and timeouts. A callee's error stays itself if it has this type, and enters the `transparent` variant
/// for its type if there is one. Every other failure enters the `Terminal` variant with its code and message.
///
/// Callers receive the same variant with any serde attribute, such as `tag` or `untagged`. An attribute that drops a
/// variant with fields, or a required field, does not compile. The parameters of a generic type must serialize.
///
/// The trait `HandlerError` has an example.
#[proc_macro_derive(HandlerError, attributes(code))]
pub fn derive_handler_error(item: TokenStream) -> TokenStream {
    handler_error::expand(item.into()).unwrap_or_else(syn::Error::into_compile_error).into()
}

/// Makes an async function a test that runs in a world of `abide::testing`: the real engine in memory, with a virtual
/// clock and one seed. Needs the feature `testing` of `abide`.
///
/// `#[abide::test(bind(Account, Mailer))]` binds objects and services. Further options, all of them optional: `world =
/// builder()`, an expression for a `WorldBuilder` to begin with; `seed = 7`; `partitions = 1`; and
/// `crash_at_every_commit`, which runs the test once as it is, and then with a crash before and after every commit.
/// `cancel_at_every_await` likewise repeats the test with a cancellation at every point where a flow waits.
/// `deploy_at_every_commit = builder()` repeats it with a deploy of that builder's code at every commit, and with that
/// deploy and a rollback.
///
/// The function takes the `World`, and returns nothing or a `Result`.
#[proc_macro_attribute]
pub fn test(options: TokenStream, item: TokenStream) -> TokenStream {
    test::expand(options.into(), item.into()).unwrap_or_else(syn::Error::into_compile_error).into()
}

/// Compiles an `async fn` once, in its own crate, at the cost of an allocation per call. Otherwise each crate that
/// awaits the function compiles it again, with all that it awaits. This is not public API.
#[doc(hidden)]
#[proc_macro_attribute]
pub fn boxed(_: TokenStream, item: TokenStream) -> TokenStream {
    boxed::expand(syn::parse_macro_input!(item)).into()
}
