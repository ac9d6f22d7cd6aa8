//! What a broker asks of the operating system beyond the standard library. `linux` has the calls that only Linux offers;
//! `portable` has the same functions for other systems, slower or without effect. The feature `portable` takes those on
//! Linux, too, so that they are tried there.

mod each_file;
#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod linux;
#[cfg(not(all(target_os = "linux", not(feature = "portable"))))]
mod portable;

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub use linux::*;
#[cfg(not(all(target_os = "linux", not(feature = "portable"))))]
pub use portable::*;

#[cfg(test)]
mod tests;
