//! Fuzz target for `milena_text::yaml::check`, which verifies before deserialization that a YAML file fits its
//! memory budget.

pub(crate) fn check(input: &[u8]) {
    drop(milena_text::yaml::check(&String::from_utf8_lossy(input)));
}

pub(crate) fn samples() -> Vec<Vec<u8>> {
    vec![
        b"%TAG !e! tag:e:\n---\na: &a {b: [1, 2.5, ~], c: !e!t x}\nd: {<<: *a}\n---\n- &s !t y\n- *s\n"
            .to_vec(),
    ]
}
