//! Tables, columns and values, as the caller describes them.

use std::borrow::Cow;
use std::fmt;

use crate::{Scan, SqlError};

type ReadFn = dyn Fn(&mut Scan) -> Result<(), SqlError> + Send + Sync;

pub struct Table {
    pub name: String,
    pub columns: Vec<SqlColumn>,
    /// The role that the caller lacks for reading this table.
    pub missing_role: Option<&'static str>,
    pub(crate) read: Box<ReadFn>,
}

impl Table {
    /// Creates a table. `read` must write every row that the scan's filters allow. It may write others too.
    pub fn new(
        name: impl Into<String>,
        columns: Vec<SqlColumn>,
        read: impl Fn(&mut Scan) -> Result<(), SqlError> + Send + Sync + 'static,
    ) -> Self {
        Self { name: name.into(), columns, missing_role: None, read: Box::new(read) }
    }
}

impl fmt::Debug for Table {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.name)
    }
}

#[derive(Clone, Debug)]
pub struct SqlColumn {
    pub name: String,
    pub kind: ColumnType,
    /// The role that the caller lacks for using this column in any part of a query.
    pub missing_role: Option<&'static str>,
    /// Removes from each text what the caller may not read, before any part of a query sees it.
    pub conceal: Option<fn(&str) -> Cow<'_, str>>,
}

impl SqlColumn {
    pub fn new(name: impl Into<String>, kind: ColumnType) -> Self {
        Self { name: name.into(), kind, missing_role: None, conceal: None }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnType {
    Text,
    Binary,
    Bool,
    U32,
    U64,
    I64,
    F64,
    /// Milliseconds since the Unix epoch, from a [`Cell::Integer`].
    Time,
    /// Milliseconds, from a [`Cell::Integer`].
    Duration,
    U32List,
    TextList,
}

/// One value. It becomes null if it does not fit the type of its column.
#[derive(Clone, Debug, PartialEq)]
pub enum Cell<'a> {
    Null,
    Text(Cow<'a, str>),
    Binary(Cow<'a, [u8]>),
    Bool(bool),
    Integer(i128),
    Float(f64),
    U32List(&'a [u32]),
    TextList(Vec<&'a str>),
}

macro_rules! cell_from {
    ($($source:ty => $variant:ident),*) => {$(
        impl<'a> From<$source> for Cell<'a> {
            fn from(value: $source) -> Self {
                Self::$variant(value.into())
            }
        }
    )*};
}

cell_from! {
    &'a str => Text, &'a String => Text, String => Text, &'a [u8] => Binary, Vec<u8> => Binary, bool => Bool,
    u32 => Integer, u64 => Integer, i128 => Integer, f64 => Float
}

impl From<usize> for Cell<'_> {
    fn from(value: usize) -> Self {
        Self::Integer(value as i128)
    }
}

impl<T: Into<Self>> From<Option<T>> for Cell<'_> {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}
