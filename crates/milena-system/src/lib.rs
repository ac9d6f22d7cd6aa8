//! Operating system calls that the broker needs beyond the standard library, for files, sockets and memory.
//!
//! The `linux` module uses Linux-specific calls. The `portable` module has the same functions for other Unix
//! systems, either slower or as no-ops. The `portable` feature selects the fallbacks on Linux too. The
//! `testing` feature compiles both, so that tests on Linux can cover the fallbacks.

#[cfg(all(target_os = "linux", not(feature = "portable"), feature = "testing"))]
#[allow(missing_docs)]
mod dispatch;
#[cfg(all(target_os = "linux", not(feature = "portable")))]
#[cfg_attr(feature = "testing", allow(unreachable_pub, reason = "exported unless `dispatch` wraps it"))]
mod linux;
mod panic;
#[cfg(any(not(target_os = "linux"), feature = "portable", feature = "testing"))]
#[cfg_attr(feature = "testing", allow(unreachable_pub, reason = "exported unless `dispatch` wraps it"))]
mod portable;
mod shared_memory;
mod sync_dir;

#[cfg(all(target_os = "linux", not(feature = "portable"), feature = "testing"))]
pub use dispatch::*;
#[cfg(all(target_os = "linux", not(feature = "portable"), not(feature = "testing")))]
pub use linux::*;
pub use panic::abort_on_panic;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub use portable::*;
pub use shared_memory::SharedMemory;

#[cfg(test)]
mod tests;
