//! Threads and memory of this process.

use std::{
    fs::{read_link, read_to_string},
    path::{Path, PathBuf},
};

use super::cgroup::group_limit;

/// So many processors share a heap.
#[cfg(target_env = "gnu")]
const PROCESSORS: usize = 4;

/// Has all threads share few heaps. By default glibc makes one for nearly every thread; buffers of a megabyte come and
/// go in each of them, and what is free in one serves no other: under load that held three times as much memory. To be
/// called before the first other thread begins.
// No safe crate has this call.
#[allow(unsafe_code)]
pub fn share_heaps() {
    #[cfg(target_env = "gnu")]
    {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let heaps = i32::try_from(processors / PROCESSORS).unwrap_or(i32::MAX).max(1);
        // SAFETY: it sets a number of the allocator, and no other thread runs yet.
        unsafe {
            libc::mallopt(libc::M_ARENA_MAX, heaps);
        }
    }
}

/// Has the allocator keep little of what is free, in a process that may use `limit` bytes. By default glibc keeps buffers of up
/// to 32 MiB in its heaps, and twice as much at the end of each. To be called before the first other thread begins.
// No safe crate has this call.
#[allow(unsafe_code)]
#[cfg_attr(not(target_env = "gnu"), allow(unused_variables))]
pub fn fit_heaps(limit: usize) {
    #[cfg(target_env = "gnu")]
    {
        let number = |value: usize| i32::try_from(value).unwrap_or(i32::MAX);
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let heaps = (processors / PROCESSORS).min(limit >> 29).max(1);
        // A mapping costs a fault for each page, but leaves no hole in the heap. With a gigabyte usual requests do without.
        let mapped_from = (limit / 512).clamp(128 << 10, 32 << 20);
        // SAFETY: it sets numbers of the allocator, and no other thread runs yet.
        unsafe {
            libc::mallopt(libc::M_ARENA_MAX, number(heaps));
            libc::mallopt(libc::M_MMAP_THRESHOLD, number(mapped_from));
            libc::mallopt(libc::M_TRIM_THRESHOLD, number((limit / 64).min(64 << 20)));
        }
    }
}

/// Bytes that the container may use, or else the machine has; none where the system does not say.
pub fn available_memory() -> Option<usize> {
    memory_limit().or_else(machine_memory)
}

/// Bytes that the container may use, where that is less than the machine has.
pub fn memory_limit() -> Option<usize> {
    group_limit().filter(|limit| machine_memory().is_none_or(|all| *limit < all))
}

fn machine_memory() -> Option<usize> {
    total(&read_to_string("/proc/meminfo").ok()?)
}

/// `MemTotal` of /proc/meminfo, in bytes.
fn total(meminfo: &str) -> Option<usize> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: usize = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kib.checked_mul(1024)
}

/// A thread of this process, about which others ask.
pub struct Thread {
    /// Where the system says what it does.
    stat: PathBuf,
}

impl Thread {
    /// The one that calls this.
    pub fn current() -> Thread {
        let thread = read_link("/proc/thread-self").unwrap_or_default();
        Thread { stat: Path::new("/proc").join(thread).join("stat") }
    }

    /// Whether it waits for something else than a processor, of which it may have too little.
    pub fn is_waiting(&self) -> bool {
        let stat = read_to_string(&self.stat).unwrap_or_default();
        // The state follows the thread's name, which is in brackets.
        stat.rsplit(") ").next().is_some_and(|rest| !rest.starts_with('R'))
    }
}

#[cfg(test)]
mod tests {
    use std::{
        sync::{
            Arc,
            atomic::{AtomicBool, Ordering},
            mpsc,
        },
        thread,
    };

    use super::*;

    #[test]
    fn the_machine_says_how_much_memory_it_has() {
        assert_eq!(total("MemTotal:       16384 kB\nMemFree: 3 kB\n"), Some(16 << 20));
        assert_eq!(total("MemFree: 3 kB\n"), None);
        assert!(available_memory().unwrap() > 1 << 20);
    }

    /// A thread that does `work`.
    fn with(work: impl FnOnce() + Send + 'static) -> Thread {
        let (tell, told) = mpsc::channel();
        thread::spawn(move || {
            tell.send(Thread::current()).unwrap();
            work();
        });
        told.recv().unwrap()
    }

    #[test]
    fn a_thread_that_lacks_a_processor_does_not_wait() {
        let (end, ended) = mpsc::channel::<()>();
        let sleeps = with(move || ended.recv().unwrap_or_default());
        while !sleeps.is_waiting() {
            thread::yield_now();
        }
        drop(end);
        let end = Arc::new(AtomicBool::new(false));
        let ended = end.clone();
        let works = with(move || while !ended.load(Ordering::Relaxed) {});
        while works.is_waiting() {
            thread::yield_now();
        }
        end.store(true, Ordering::Relaxed);
    }
}
