//! Reads the memory limit of this process's cgroup, for cgroup v1 and v2.

use std::{fs::read_to_string, path::Path};

/// The cgroup mount point.
const MOUNT: &str = "/sys/fs/cgroup";

/// Returns the lowest memory limit of this process's cgroup and its ancestors, in bytes.
pub(super) fn cgroup_limit() -> Option<usize> {
    lowest_limit(Path::new(MOUNT), &read_to_string("/proc/self/cgroup").unwrap_or_default())
}

/// Returns the lowest memory limit of the process's cgroup and its ancestors. `mount` is where the cgroup
/// file system is mounted, and `groups` is the content of `/proc/self/cgroup`. The value `max` means no
/// limit.
///
/// The root of `mount` is checked too. A container may find its own cgroup there, even if `groups` names a
/// longer path.
fn lowest_limit(mount: &Path, groups: &str) -> Option<usize> {
    let versions = [("", "memory.max"), ("memory", "memory.limit_in_bytes")];
    let limit_of = |(controller, file): (&str, &str)| {
        let own = groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            controllers.split(',').any(|one| one == controller).then_some(path)
        });
        let folders = Path::new(own.unwrap_or_default().trim_start_matches('/')).ancestors();
        let texts =
            folders.filter_map(|folder| read_to_string(mount.join(controller).join(folder).join(file)).ok());
        texts.filter_map(|text| text.trim().parse().ok()).min()
    };
    versions.into_iter().filter_map(limit_of).min()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn lowest_ancestor_limit_applies() {
        let version_1 = "5:cpu:/other\n4:memory:/pods/broker\n0::/\n";
        for (groups, files, expected) in [
            ("0::/\n", &[("memory.max", "100\n")][..], Some(100)),
            ("0::/\n", &[("memory.max", "max\n")], None),
            ("0::/pod/broker\n", &[("pod/memory.max", "200"), ("pod/broker/memory.max", "max")], Some(200)),
            ("0::/pod/broker\n", &[("pod/memory.max", "200"), ("pod/broker/memory.max", "50")], Some(50)),
            (version_1, &[("memory/memory.limit_in_bytes", "300")], Some(300)),
            (
                version_1,
                &[
                    ("memory/pods/broker/memory.limit_in_bytes", "70"),
                    ("memory/other/memory.limit_in_bytes", "1"),
                ],
                Some(70),
            ),
            ("", &[("memory.max", "100")], Some(100)),
        ] {
            let mount = tempfile::tempdir().unwrap();
            for (file, text) in files {
                let path = mount.path().join(file);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, text).unwrap();
            }
            assert_eq!(lowest_limit(mount.path(), groups), expected, "{groups} {files:?}");
        }
    }
}
