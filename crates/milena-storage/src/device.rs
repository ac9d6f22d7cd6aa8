//! Reads the kernel's settings for the device that holds a file.

use std::{fs::File, path::Path};

use rustix::fs::{fstat, major, minor};

/// Returns the device's limit on dirty pages in bytes, if the system shows it.
pub(crate) fn max_dirty_bytes(file: &File) -> Option<u64> {
    read_number(Path::new(&format!("/sys/class/bdi/{}/max_bytes", device_of(file)?)))
}

/// Returns the device's `read_ahead_kb` in bytes, if the system shows it.
pub(crate) fn read_ahead_bytes(file: &File) -> Option<u64> {
    read_ahead_bytes_in(Path::new("/sys"), &device_of(file)?)
}

fn read_ahead_bytes_in(sysfs: &Path, device: &str) -> Option<u64> {
    // A partition has the setting of its disk.
    let directories = [format!("class/bdi/{device}"), format!("dev/block/{device}/../bdi")];
    let kib = directories.iter().find_map(|it| read_number(&sysfs.join(it).join("read_ahead_kb")))?;
    Some(kib.saturating_mul(1024))
}

fn device_of(file: &File) -> Option<String> {
    let device = fstat(file).ok()?.st_dev;
    Some(format!("{}:{}", major(device), minor(device)))
}

fn read_number(path: &Path) -> Option<u64> {
    std::fs::read_to_string(path).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink};

    use super::*;

    #[test]
    fn disk_and_its_partition_have_the_same_read_ahead() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        for directory in ["class/bdi/8:0", "devices/sda/sda1", "dev/block"] {
            fs::create_dir_all(path(directory)).unwrap();
        }
        fs::write(path("class/bdi/8:0/read_ahead_kb"), "4096\n").unwrap();
        symlink(path("class/bdi/8:0"), path("devices/sda/bdi")).unwrap();
        symlink(path("devices/sda/sda1"), path("dev/block/8:1")).unwrap();
        let found = ["8:0", "8:1", "8:16"].map(|device| read_ahead_bytes_in(root.path(), device));
        assert_eq!(found, [Some(4 << 20), Some(4 << 20), None]);
    }
}
