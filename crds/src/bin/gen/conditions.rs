//! The reference page of condition types and reasons.

const INTRODUCTION: &str = "\
# Conditions and Events

<!-- Generated from crates/milena-reasons by `cargo run -p milena-crds --bin gen`; do not edit. -->

Every resource has a `Ready` condition. Most other conditions appear only while there is something to report, and
failures also appear as Events. The message says what to do: read it with `kubectl describe`.
";

/// Returns the reference page.
pub(crate) fn page() -> String {
    let mut page = INTRODUCTION.to_owned();
    for (title, rows) in milena_reasons::sections() {
        page += &format!("\n## {title}\n\n| Name | Meaning |\n|---|---|\n");
        page.extend(
            rows.iter().map(|(names, meaning)| format!("| `{}` | {meaning} |\n", names.join("`, `"))),
        );
    }
    page
}
