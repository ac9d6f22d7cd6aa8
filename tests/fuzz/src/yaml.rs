//! Fuzz target for the memory check that runs before any YAML is deserialized.

pub fn check(input: &[u8]) {
    drop(milena_yaml::check(&String::from_utf8_lossy(input)));
}

pub fn samples() -> Vec<Vec<u8>> {
    vec![
        b"%TAG !e! tag:e:\n---\na: &a {b: [1, 2.5, ~], c: !e!t x}\nd: {<<: *a}\n---\n- &s !t y\n- *s\n"
            .to_vec(),
    ]
}
