//! Reads the memory that Linux lets this process use.

use std::fs::read_to_string;
use std::path::Path;

/// Returns the machine's memory, or the lowest limit of the process's cgroups if that is less. `root` is the root of
/// the file system. Returns `None` on other systems.
pub(super) fn usable_bytes(root: &Path) -> Option<u64> {
    let info = read_to_string(root.join("proc/meminfo")).ok()?;
    let total = info.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = total.split_whitespace().next()?.parse().ok()?;
    let groups = read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    groups.lines().filter_map(|line| group_limit(root, line)).chain([kib.saturating_mul(1 << 10)]).min()
}

/// Returns the limit for a line of `/proc/self/cgroup`, which has the form `ID:CONTROLLERS:PATH`.
fn group_limit(root: &Path, line: &str) -> Option<u64> {
    let (_, rest) = line.split_once(':')?;
    let (controllers, path) = rest.split_once(':')?;
    let group = Path::new(path.trim_start_matches('/'));
    if controllers.is_empty() {
        lowest_limit(&root.join("sys/fs/cgroup"), group, &["memory.max", "memory.high"])
    } else if controllers.split(',').any(|controller| controller == "memory") {
        lowest_limit(&root.join("sys/fs/cgroup/memory"), group, &["memory.limit_in_bytes"])
    } else {
        None
    }
}

/// The limits of parents apply too. A container may see its own group at `mount`, although `group` is the host's path.
fn lowest_limit(mount: &Path, group: &Path, files: &[&str]) -> Option<u64> {
    let paths = group.ancestors().flat_map(|group| files.iter().map(move |file| mount.join(group).join(file)));
    // A group without a limit has the value `max`.
    paths.filter_map(|path| read_to_string(path).ok()?.trim().parse().ok()).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(root: &Path, file: &str, text: &str) {
        let path = root.join(file);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    #[test]
    fn memory_in_nested_cgroups_is_the_lowest_limit() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        assert_eq!(usable_bytes(root), None);
        write(root, "proc/meminfo", "MemTotal:       8 kB\nMemFree:        1 kB\n");
        write(root, "proc/self/cgroup", "0::/pod/node\n");
        write(root, "sys/fs/cgroup/pod/node/memory.max", "max\n");
        assert_eq!(usable_bytes(root), Some(8_192));
        write(root, "sys/fs/cgroup/pod/memory.max", "6000\n");
        assert_eq!(usable_bytes(root), Some(6_000));
        write(root, "sys/fs/cgroup/pod/node/memory.high", "5000\n");
        assert_eq!(usable_bytes(root), Some(5_000));
    }

    #[test]
    fn container_with_cgroup_v1_finds_its_limit_at_the_mount() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        write(root, "proc/meminfo", "MemTotal: 8 kB\n");
        write(root, "proc/self/cgroup", "5:cpu,cpuacct:/docker/a\n4:memory:/docker/a\n");
        write(root, "sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n");
        assert_eq!(usable_bytes(root), Some(8_192));
        write(root, "sys/fs/cgroup/memory/memory.limit_in_bytes", "4096\n");
        assert_eq!(usable_bytes(root), Some(4_096));
    }
}
