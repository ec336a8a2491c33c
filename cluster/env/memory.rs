//! The memory of this process and its limit. Only Linux tells them.

use std::{fs::read_to_string, path::Path};

/// Version 1 of control groups shows a huge number where there is no limit.
const UNLIMITED_BYTES: u64 = 1 << 60;

/// The resident memory, or 0.
pub(super) fn resident_bytes() -> u64 {
    let status = read_to_string("/proc/self/status").unwrap_or_default();
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"));
    kib.and_then(|kib| kib.trim().parse::<u64>().ok()).unwrap_or(0) << 10
}

/// The limit of the container or the service in which this process runs, and at most the memory of the machine.
pub(super) fn limit_bytes() -> Option<u64> {
    let groups = read_to_string("/proc/self/cgroup").unwrap_or_default();
    lowest_limit(Path::new("/sys/fs/cgroup"), &groups).into_iter().chain(machine_bytes()).min()
}

/// It asks the kernel, because the systemd unit hides `/proc/meminfo`.
#[cfg(target_os = "linux")]
fn machine_bytes() -> Option<u64> {
    let machine = rustix::system::sysinfo();
    Some(machine.totalram * u64::from(machine.mem_unit))
}

#[cfg(not(target_os = "linux"))]
fn machine_bytes() -> Option<u64> {
    None
}

/// The lowest limit of these control groups and of those above them. A container may see its own group as the root.
fn lowest_limit(root: &Path, groups: &str) -> Option<u64> {
    let limits = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (folder, file) = match controllers {
            "" => (root.to_owned(), "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => (root.join("memory"), "memory.limit_in_bytes"),
            _ => return None,
        };
        let limit = |group: &Path| read_to_string(folder.join(group).join(file)).ok()?.trim().parse::<u64>().ok();
        Path::new(group.trim_start_matches('/')).ancestors().filter_map(limit).min()
    };
    groups.lines().filter_map(limits).min().filter(|bytes| *bytes < UNLIMITED_BYTES)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[cfg(target_os = "linux")]
    #[test]
    fn a_process_has_a_limit_even_if_no_control_group_sets_one() {
        let meminfo = read_to_string("/proc/meminfo").unwrap();
        let total_kib: u64 = meminfo.split_whitespace().nth(1).unwrap().parse().unwrap();
        // A container may show less memory in that file than its machine has.
        assert!(machine_bytes().unwrap() >= total_kib << 10);
        assert!((resident_bytes()..=machine_bytes().unwrap()).contains(&limit_bytes().unwrap()));
    }

    #[test]
    fn the_lowest_limit_above_the_process_counts_in_both_versions() {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("slice/memory.max", "2000\n"),
            ("slice/node/memory.max", "max\n"),
            ("free/memory.max", "max\n"),
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("memory/pod/memory.limit_in_bytes", "3000\n"),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        for (groups, expected) in [
            ("0::/slice/node\n", Some(2_000)),
            ("0::/free\n", None),
            ("5:cpu:/slice\n4:memory:/pod/unseen\n0::/\n", Some(3_000)),
            ("4:memory:/\n", None),
            ("", None),
        ] {
            assert_eq!(lowest_limit(root.path(), groups), expected, "{groups}");
        }
    }
}
