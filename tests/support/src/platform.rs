//! Tells tests which implementation of `milena-system` they run on.

/// Returns whether the portable fallbacks replace Linux's system calls, as on macOS or with `MILENA_PORTABLE=1`.
#[must_use]
pub fn uses_fallbacks() -> bool {
    // The variable alone does not tell, because it needs the `testing` feature of `milena-system`.
    milena_system::path_of(&tempfile::tempfile().unwrap()).is_none()
}
