//! Dependencies: values that a program provides once, and that its bound types hold in fields.
//!
//! The values of a registry are current on a thread while it creates or runs an instance. So every way to make the
//! struct fills these fields, also `*self = Self::default()` in a handler.

use std::any::{Any, TypeId, type_name};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

thread_local! {
    static CURRENT: RefCell<Option<ProvidedValues>> = const { RefCell::new(None) };
}

/// A field with a dependency, such as an HTTP client, a pool or settings. It dereferences to the `T` that the program
/// has passed to `provide`.
///
/// Write the field's type with its path, `abide::Provided<T>`, because the macros recognize it by that spelling. The
/// field is not state, so adding or removing it changes no stored data. A node does not start if the value is missing.
///
/// ```
/// # extern crate abide_sdk as abide;
/// use std::sync::Arc;
///
/// use abide::prelude::*;
///
/// trait Bank: Send + Sync {
///     fn pay(&self, cents: i64) -> std::io::Result<()>;
/// }
///
/// #[object]
/// struct Account {
///     cents: i64,
///     bank: abide::Provided<Arc<dyn Bank>>,
/// }
///
/// #[handlers]
/// impl Account {
///     async fn pay_out(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
///         cx.run("pay", || async { Ok(self.bank.pay(self.cents)?) }).await?;
///         self.cents = 0;
///         Ok(())
///     }
/// }
///
/// # struct Paper;
/// # impl Bank for Paper {
/// #     fn pay(&self, _: i64) -> std::io::Result<()> {
/// #         Ok(())
/// #     }
/// # }
/// # fn main() {
/// // The builders of a server and of a test world have the same method.
/// let registry = abide::Registry::builder().provide::<Arc<dyn Bank>>(Arc::new(Paper)).bind::<Account>().build();
/// assert_eq!(registry.conflict(), None);
/// # }
/// ```
///
/// # Panics
/// Dereferencing panics in a struct that no node has made, such as a copy from `World::state`.
///
/// # The imported name
/// The macros refuse a field whose type lacks the path, because it would stay empty.
///
/// ```compile_fail,E0080
/// # extern crate abide_sdk as abide;
/// use abide::Provided;
///
/// #[abide::service(bound_with)]
/// struct Till {
///     fee: Provided<u32>,
/// }
/// # #[abide::handlers]
/// # impl Till { fn open(&self, _cx: &mut abide::Turn) {} }
/// # fn main() {}
/// ```
// Without `Default`, the type cannot hide in a nested struct, where the check at the start would miss it.
pub struct Provided<T>(Option<Arc<T>>);

impl<T: Send + Sync + 'static> Provided<T> {
    /// Returns the field's value for a handwritten `impl Default` or the function of `bind_with`.
    ///
    /// Only store the result in that field. `default` also runs outside of handlers, where there is no value to read.
    #[must_use]
    pub fn current() -> Self {
        let value = CURRENT.with_borrow(|values| values.as_ref()?.0.get(&TypeId::of::<T>()).cloned());
        Self(value.and_then(|value| value.downcast().ok()))
    }
}

impl<T> Provided<T> {
    /// Takes precedence over the constant of [`NotProvided`].
    #[doc(hidden)]
    pub const __IS_PROVIDED: bool = true;
}

/// Lets the macros tell [`Provided`] from a program's own type of that name.
pub trait NotProvided {
    /// Applies to every type without an inherent constant of this name.
    const __IS_PROVIDED: bool = false;
}

impl<T> NotProvided for T {}

impl<T> std::ops::Deref for Provided<T> {
    type Target = T;

    #[track_caller]
    fn deref(&self) -> &T {
        match &self.0 {
            Some(value) => value,
            None => panic!("this `Provided<{}>` is empty, because no node has made its struct", type_name::<T>()),
        }
    }
}

impl<T> Clone for Provided<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// Omits the value, which may hold secrets.
impl<T> fmt::Debug for Provided<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Provided<{}>", type_name::<T>())
    }
}

/// All values are equal, so that a derived comparison of two objects covers only their state.
impl<T> PartialEq for Provided<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for Provided<T> {}

/// Describes a field of type [`Provided`].
#[derive(Clone, Copy)]
pub struct ProvidedField {
    name: &'static str,
    type_id: fn() -> TypeId,
    type_name: fn() -> &'static str,
}

impl ProvidedField {
    /// Describes the field `name`, which holds a `T`.
    #[must_use]
    pub const fn of<T: Send + Sync + 'static>(name: &'static str) -> Self {
        Self { name, type_id: TypeId::of::<T>, type_name: type_name::<T> }
    }

    pub(crate) fn value_type(&self) -> TypeId {
        (self.type_id)()
    }

    pub(crate) fn value_type_name(&self) -> &'static str {
        (self.type_name)()
    }

    pub(crate) fn describe_missing(&self, service: &str) -> String {
        format!(
            "`{service}.{}` needs a value of type `{}`; pass one to `provide` where the types are bound",
            self.name,
            self.value_type_name()
        )
    }
}

/// The provided values of one registry, by type.
#[derive(Clone, Default)]
pub struct ProvidedValues(Arc<BTreeMap<TypeId, Arc<dyn Any + Send + Sync>>>);

impl ProvidedValues {
    pub(crate) fn insert<T: Send + Sync + 'static>(&mut self, value: T) {
        Arc::make_mut(&mut self.0).insert(TypeId::of::<T>(), Arc::new(value));
    }

    pub(crate) fn has(&self, value_type: TypeId) -> bool {
        self.0.contains_key(&value_type)
    }

    /// Makes these values current on this thread until the result is dropped.
    pub(crate) fn enter(&self) -> ProvidedScope {
        ProvidedScope { outer: CURRENT.replace(Some(self.clone())) }
    }
}

pub(crate) struct ProvidedScope {
    outer: Option<ProvidedValues>,
}

impl Drop for ProvidedScope {
    fn drop(&mut self) {
        CURRENT.set(self.outer.take());
    }
}
