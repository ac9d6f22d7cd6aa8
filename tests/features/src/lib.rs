//! Makes `cargo run` and `cargo test --workspace` share one build.
//!
//! Cargo compiles a crate and all of its dependents once per set of features. This package has no code. As a default
//! member of the workspace, it gives `cargo run` the features that the tests enable. Published programs are built with
//! `--package`, which leaves it out. A plain `cargo build --release` has these features, so none of them may change what
//! the broker does unless a test asks for it.
