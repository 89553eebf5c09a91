//! Limits of the format. Readers check them before allocating memory.

/// A part ends at the first content-defined boundary after this size.
pub const PART_RAW_BYTES_MIN: u64 = 1 << 20;

/// Average distance between content-defined boundaries. With [`PART_RAW_BYTES_MIN`], parts average 2 MiB.
pub const PART_RAW_BYTES_SPREAD: u64 = 1 << 20;

/// A part is closed before it exceeds this many raw bytes, boundary or not; only a single larger row makes a larger
/// part.
pub const PART_RAW_BYTES_MAX: u64 = 8 << 20;

/// Bytes of the key and value of one row. Rows of the state are smaller: a field's value has at most 32 MiB.
pub const ROW_BYTES_MAX: u64 = 64 << 20;

/// Raw bytes that a reader accepts of a part: one row of [`ROW_BYTES_MAX`] and its framing.
pub const PART_RAW_BYTES_ACCEPTED: u64 = ROW_BYTES_MAX + 64;

/// Stored bytes that a reader accepts of a part: incompressible content grows a little.
pub const PART_STORED_BYTES_ACCEPTED: u64 = PART_RAW_BYTES_ACCEPTED + (PART_RAW_BYTES_ACCEPTED >> 7) + 1024;

/// Parts of one snapshot: 100 GB and more of state in one partition.
pub const PARTS_MAX: usize = 100_000;

/// Bytes of a manifest: that many parts whose first keys have some hundred bytes each.
pub const MANIFEST_BYTES_MAX: u64 = 64 << 20;

/// Bytes of a segment that a reader accepts, and of one run after decompression. A node closes a segment at 16 MiB,
/// and its last entry has less than 64 MiB.
pub const SEGMENT_BYTES_MAX: u64 = 128 << 20;

/// Bytes of the pointer and of a cluster's description.
pub const SMALL_OBJECT_BYTES_MAX: u64 = 4096;

/// Bytes of the key of an object within its store.
pub const OBJECT_KEY_BYTES_MAX: usize = 900;

const _: () = assert!(PART_RAW_BYTES_MIN + PART_RAW_BYTES_SPREAD < PART_RAW_BYTES_MAX);
const _: () = assert!(PART_RAW_BYTES_MAX < PART_RAW_BYTES_ACCEPTED);
