//! What a broker asks of the operating system beyond the standard library. `linux` has the calls that only Linux offers;
//! `portable` has the same functions for other systems, slower or without effect. The feature `portable` takes those on
//! Linux, too; with the feature `testing` a program has both, so that they are tried there.

mod each_file;
#[cfg(all(target_os = "linux", not(feature = "portable"), feature = "testing"))]
#[allow(missing_docs)]
mod either;
#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux;
#[cfg(any(not(target_os = "linux"), feature = "portable", feature = "testing"))]
mod portable;

#[cfg(all(target_os = "linux", not(feature = "portable"), feature = "testing"))]
pub use either::*;
#[cfg(all(target_os = "linux", not(feature = "portable"), not(feature = "testing")))]
pub use linux::*;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub use portable::*;

#[cfg(test)]
mod tests;
