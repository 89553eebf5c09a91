//! Collects values in Arrow arrays.

use datafusion::arrow::array::{
    ArrayBuilder, ArrayRef, BooleanBuilder, DurationMillisecondBuilder, Float64Builder, Int64Builder,
    LargeBinaryBuilder, LargeStringBuilder, ListBuilder, TimestampMillisecondBuilder, UInt32Builder, UInt64Builder,
};
use datafusion::arrow::datatypes::{DataType, TimeUnit};

use crate::{Cell, ColumnType};

const UTC: &str = "+00:00";

pub(crate) fn data_type(kind: ColumnType) -> DataType {
    match kind {
        ColumnType::Text => DataType::LargeUtf8,
        ColumnType::Binary => DataType::LargeBinary,
        ColumnType::Bool => DataType::Boolean,
        ColumnType::U32 => DataType::UInt32,
        ColumnType::U64 => DataType::UInt64,
        ColumnType::I64 => DataType::Int64,
        ColumnType::F64 => DataType::Float64,
        ColumnType::Time => DataType::Timestamp(TimeUnit::Millisecond, Some(UTC.into())),
        ColumnType::Duration => DataType::Duration(TimeUnit::Millisecond),
        ColumnType::U32List => DataType::new_list(DataType::UInt32, true),
        ColumnType::TextList => DataType::new_list(DataType::LargeUtf8, true),
    }
}

pub(crate) enum ColumnBuilder {
    Text(LargeStringBuilder),
    Binary(LargeBinaryBuilder),
    Bool(BooleanBuilder),
    U32(UInt32Builder),
    U64(UInt64Builder),
    I64(Int64Builder),
    F64(Float64Builder),
    Time(TimestampMillisecondBuilder),
    Duration(DurationMillisecondBuilder),
    U32List(ListBuilder<UInt32Builder>),
    TextList(ListBuilder<LargeStringBuilder>),
}

/// Returns the content of a cell of one variant, or `None` for any other.
macro_rules! content {
    ($cell:expr, $variant:ident) => {
        if let Cell::$variant(content) = $cell { Some(content) } else { None }
    };
}

impl ColumnBuilder {
    pub(crate) fn new(kind: ColumnType) -> Self {
        match kind {
            ColumnType::Text => Self::Text(LargeStringBuilder::new()),
            ColumnType::Binary => Self::Binary(LargeBinaryBuilder::new()),
            ColumnType::Bool => Self::Bool(BooleanBuilder::new()),
            ColumnType::U32 => Self::U32(UInt32Builder::new()),
            ColumnType::U64 => Self::U64(UInt64Builder::new()),
            ColumnType::I64 => Self::I64(Int64Builder::new()),
            ColumnType::F64 => Self::F64(Float64Builder::new()),
            ColumnType::Time => Self::Time(TimestampMillisecondBuilder::new().with_timezone(UTC)),
            ColumnType::Duration => Self::Duration(DurationMillisecondBuilder::new()),
            ColumnType::U32List => Self::U32List(ListBuilder::default()),
            ColumnType::TextList => Self::TextList(ListBuilder::default()),
        }
    }

    pub(crate) fn append(&mut self, cell: Cell<'_>) {
        match self {
            Self::Text(array) => array.append_option(content!(cell, Text)),
            Self::Binary(array) => array.append_option(content!(cell, Binary)),
            Self::Bool(array) => array.append_option(content!(cell, Bool)),
            Self::U32(array) => array.append_option(integer(&cell)),
            Self::U64(array) => array.append_option(integer(&cell)),
            Self::I64(array) => array.append_option(integer(&cell)),
            Self::F64(array) => array.append_option(content!(cell, Float)),
            Self::Time(array) => array.append_option(integer(&cell)),
            Self::Duration(array) => array.append_option(integer(&cell)),
            Self::U32List(array) => {
                array.append_option(content!(cell, U32List).map(|list| list.iter().copied().map(Some)))
            }
            Self::TextList(array) => {
                array.append_option(content!(cell, TextList).map(|list| list.into_iter().map(Some)))
            }
        }
    }

    /// Returns the collected values and starts a new array.
    pub(crate) fn finish(&mut self) -> ArrayRef {
        let array: &mut dyn ArrayBuilder = match self {
            Self::Text(array) => array,
            Self::Binary(array) => array,
            Self::Bool(array) => array,
            Self::U32(array) => array,
            Self::U64(array) => array,
            Self::I64(array) => array,
            Self::F64(array) => array,
            Self::Time(array) => array,
            Self::Duration(array) => array,
            Self::U32List(array) => array,
            Self::TextList(array) => array,
        };
        array.finish()
    }
}

fn integer<T: TryFrom<i128>>(cell: &Cell<'_>) -> Option<T> {
    T::try_from(*content!(cell, Integer)?).ok()
}
