//! The tuples of requests that transactions and batches accept.

/// Calls a macro for the tuples of 2 to 16 elements, with the position and two type names of each element.
macro_rules! for_each_tuple {
    ($implement:ident) => {
        for_each_tuple!(
            $implement [(0 T0 E0)] (1 T1 E1) (2 T2 E2) (3 T3 E3) (4 T4 E4) (5 T5 E5) (6 T6 E6) (7 T7 E7) (8 T8 E8)
            (9 T9 E9) (10 T10 E10) (11 T11 E11) (12 T12 E12) (13 T13 E13) (14 T14 E14) (15 T15 E15)
        );
    };
    ($implement:ident [$($element:tt)*]) => {};
    ($implement:ident [$($element:tt)*] $next:tt $($rest:tt)*) => {
        $implement!($($element)* $next);
        for_each_tuple!($implement [$($element)* $next] $($rest)*);
    };
}

pub(super) use for_each_tuple;
