//! Notices code between a value and serde: `into`, `serialize_with`, `untagged` and a handwritten `Serialize`.
//!
//! Such code can lose a part of the value before serde sees it, so no comparison of encodings shows the loss. A derived
//! `Serialize` differs from it in two ways: it names its type, and it passes references to the value's own members.
//! A false alarm costs only time.

use std::hint::black_box;
use std::ptr;

use crate::shape::derived_name;

/// The search for conversions in one value.
#[derive(Default)]
pub(super) struct ConversionSearch {
    is_found: bool,
    /// The name that the current type passes to serde, unless it is converted.
    expected_name: Option<&'static str>,
    /// The stack address below which `Serialize` keeps its temporaries.
    stack_top: usize,
}

/// Calls `serialize` in a stack frame of its own, which holds no part of the value.
#[inline(never)]
pub(super) fn search_conversions(serialize: &mut dyn FnMut(ConversionSearch)) {
    let marker = 0_u8;
    let search = ConversionSearch { stack_top: address(black_box(&marker)), ..ConversionSearch::default() };
    black_box(serialize)(search);
    black_box(&marker);
}

impl ConversionSearch {
    pub(super) fn is_found(&self) -> bool {
        self.is_found || self.expected_name.is_some()
    }

    #[cold]
    pub(super) fn expect_type(&mut self, rust_type: &'static str) {
        self.is_found = self.is_found() || rust_type.contains("__SerializeWith");
        self.expected_name = derived_name(rust_type);
    }

    /// Returns whether a user's type has named itself.
    #[inline]
    pub(super) fn receive_name(&mut self, name: &str) -> bool {
        self.expected_name.take_if(|expected| *expected == name).is_some()
    }

    /// Examines a member of a type that has named itself.
    #[inline]
    pub(super) fn receive_member<T: ?Sized>(&mut self, member: &T) {
        // A slice or a `str` may be a part of a member.
        self.is_found |= size_of::<&T>() > size_of::<usize>();
        self.note_temporary(address(member));
    }

    #[inline(never)]
    fn note_temporary(&mut self, member: usize) {
        let marker = 0_u8;
        self.is_found |= (address(black_box(&marker))..self.stack_top).contains(&member);
    }
}

fn address<T: ?Sized>(value: &T) -> usize {
    ptr::from_ref(value).addr()
}
