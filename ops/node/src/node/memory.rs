//! Sizes the overlay and the state cache from the memory of the machine.

mod limit;

use std::path::Path;

use abide_engine::config::{ByteSize, Config};

/// The most memory that counts per processor. A node that has a share of the processors then takes a share of the
/// memory too, even without a limit.
const MEMORY_PER_PROCESSOR_MAX: ByteSize = ByteSize::mib(2 << 10);
/// The memory up to which both sizes stay at their minimum.
const SMALL_MEMORY_MAX: ByteSize = ByteSize::mib(4 << 10);

const OVERLAY_MIN: ByteSize = ByteSize::mib(16);
const OVERLAY_MAX: ByteSize = ByteSize::mib(256);
/// Bounds the time of a restart, in which each driver replays its share of the overlay.
const OVERLAY_PER_DRIVER_MAX: ByteSize = ByteSize::mib(32);
/// Bytes of further memory for each further byte of overlay. Under load, the overlay can reach three times its size.
const MEMORY_PER_OVERLAY_BYTE: u64 = 256;

const CACHE_MIN: ByteSize = ByteSize::mib(24);
const CACHE_MAX: ByteSize = ByteSize::mib(2 << 10);
/// Bytes of further memory for each further byte of cache. Several nodes may share the machine.
const MEMORY_PER_CACHE_BYTE: u64 = 64;

/// The settings `storage.overlay_bytes` and `storage.cache_bytes`, with 0 replaced by the size for this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StorageMemory {
    pub(super) overlay: ByteSize,
    pub(super) cache: ByteSize,
}

impl StorageMemory {
    pub(super) fn of(config: &Config, partitions: u32) -> Self {
        let memory = limit::usable_bytes(Path::new("/"));
        let sizes = Self::within(memory.unwrap_or(0), config, partitions);
        tracing::debug!(memory, overlay = %sizes.overlay, cache = %sizes.cache, "sized the storage");
        sizes
    }

    fn within(memory: u64, config: &Config, partitions: u32) -> Self {
        let counted = memory.min(config.processors.count() as u64 * MEMORY_PER_PROCESSOR_MAX.0);
        let further = counted.saturating_sub(SMALL_MEMORY_MAX.0);
        let busy_drivers = u64::from(config.sized_drivers().0.min(partitions));
        let overlay_max = OVERLAY_MAX.0.min(busy_drivers * OVERLAY_PER_DRIVER_MAX.0);
        let overlay = overlay_max.min(OVERLAY_MIN.0 + further / MEMORY_PER_OVERLAY_BYTE);
        let cache = CACHE_MAX.0.min(CACHE_MIN.0 + further / MEMORY_PER_CACHE_BYTE);
        let set_or = |setting: ByteSize, automatic| if setting.0 == 0 { ByteSize(automatic) } else { setting };
        Self {
            overlay: set_or(config.storage.overlay_bytes, overlay),
            cache: set_or(config.storage.cache_bytes, cache),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn on_processors(count: u32) -> Config {
        let mut config = Config::default();
        config.processors.0 = count;
        config
    }

    fn mib(overlay: u64, cache: u64) -> StorageMemory {
        StorageMemory { overlay: ByteSize::mib(overlay), cache: ByteSize::mib(cache) }
    }

    #[test]
    fn sizes_above_4_gib_and_2_processors_grow() {
        let sizes = |processors, memory| StorageMemory::within(memory, &on_processors(processors), 32);
        assert_eq!(sizes(32, 0), mib(16, 24));
        assert_eq!(sizes(32, 4 * GIB), mib(16, 24));
        assert_eq!(sizes(2, 512 * GIB), mib(16, 24));
        assert_eq!(sizes(4, 8 * GIB), mib(32, 88));
        assert_eq!(sizes(8, 16 * GIB), mib(64, 216));
        assert_eq!(sizes(32, 64 * GIB), mib(256, 984));
        assert_eq!(sizes(4_096, u64::MAX), mib(256, 2_048));
    }

    #[test]
    fn overlay_of_one_busy_driver_stays_small() {
        assert_eq!(StorageMemory::within(64 * GIB, &on_processors(32), 1), mib(32, 984));
    }

    #[test]
    fn explicit_sizes_hold_on_any_machine() {
        let mut config = on_processors(32);
        config.storage.overlay_bytes = ByteSize::mib(16);
        config.storage.cache_bytes = ByteSize::mib(8_192);
        for memory in [GIB, 64 * GIB] {
            assert_eq!(StorageMemory::within(memory, &config, 32), mib(16, 8_192));
        }
    }
}
