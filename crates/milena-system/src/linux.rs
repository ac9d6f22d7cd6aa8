//! The Linux implementation.

mod cgroup;
mod file_systems;
mod files;
mod heap;
mod process;
mod sockets;

pub use file_systems::{lock_file, subvolume_id, sync_file_system, syncs_tell_of_lost_writes, unlock_file};
pub use files::{
    DirEntry, allocate, boot_id, drop_cache, is_in_memory, list_dir, mount_id, path_of, read_ahead,
    start_write_back, wait_for_write_back,
};
pub use heap::Heap;
pub use process::{Thread, available_memory, fit_heaps, memory_limit, share_heaps};
pub use sockets::{
    hold_partial_packets, send_file, send_slices, set_congestion_control, set_unsent_limit, wake_reader_at,
};
