//! Converts randomly corrupted files. Nothing may panic, and the output must deserialize as Milena resources.

use milena_crds::{KafkaCluster, KafkaConnect, KafkaConnector, KafkaMirror, KafkaTopic, KafkaUser, configs};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use super::*;

const ROUNDS: u64 = 600;
const WORDS: &[&str] = &[
    "",
    "~",
    "[]",
    "{}",
    "0",
    "-1",
    "99999999999999999999",
    "1e400",
    "0x10",
    "yes",
    "'é🦀'",
    "\"\\0\"",
    "[[a]]",
    "{a: {b: c}}",
    "*a",
    "&a b",
    "(((",
    "a|[",
    "\\",
    "://:",
    "'a: b'",
    "!!binary x",
    "|",
    "deny",
    "tls",
];
/// Standard Kubernetes fields are passed through without validation.
const UNCHECKED: &str = "/spec/pod";

fn damage(text: &str, random: &mut StdRng) -> String {
    let mut lines: Vec<String> = text.lines().map(ToOwned::to_owned).collect();
    for _ in 0..random.random_range(1..4) {
        let (place, other) = (random.random_range(0..lines.len()), random.random_range(0..lines.len()));
        let line = lines[place].clone();
        let cuts: Vec<usize> = line.match_indices([':', '=']).map(|(at, _)| at + 1).collect();
        lines[place] = match (random.random_range(0..6), cuts.choose(random)) {
            (0, _) => String::new(),
            (1, _) => lines[other].clone(),
            (_, None) => line.chars().take(random.random_range(0..40)).collect(),
            (_, Some(cut)) => {
                let (name, value) = line.split_at(*cut);
                let rest = value.find([',', '}']).map_or("", |end| value.split_at(end).1);
                format!("{name} {}{rest}", WORDS.choose(random).unwrap())
            }
        };
    }
    lines.join("\n")
}

#[test]
fn corrupted_files_give_valid_resources_or_an_error() {
    let mut read = 0;
    for seed in 0..ROUNDS {
        let random = &mut StdRng::seed_from_u64(seed);
        let name = SAMPLES.choose(random).unwrap();
        let text = damage(&sample(name), random);
        let Ok(converted) = converted(name, text.as_str()) else { continue };
        read += 1;
        assert!(
            converted.notes.iter().all(|note| (1..=text.lines().count()).contains(&note.line)),
            "seed {seed}"
        );
        for mut object in converted.objects {
            let printed = yaml(std::slice::from_ref(&object));
            assert_eq!(serde_yaml::from_str::<Value>(&printed).unwrap(), object, "seed {seed}");
            object.pointer_mut(UNCHECKED).into_iter().for_each(|pod| *pod = json!({}));
            let pools = object.pointer_mut("/spec/pools").and_then(Value::as_array_mut);
            pools.into_iter().flatten().for_each(|pool| pool["pod"] = json!({}));
            assert_eq!(check(object), Ok(()), "seed {seed}:\n{printed}");
        }
    }
    assert!(read > ROUNDS / 2, "most corrupted files should still parse: {read}");
}

fn check(object: Value) -> Result<(), String> {
    fn read<T: serde::de::DeserializeOwned>(object: Value) -> Result<T, String> {
        serde_json::from_value(object).map_err(|error| error.to_string())
    }
    let settings = match object["kind"].as_str().unwrap() {
        "KafkaCluster" => configs::check_broker_config(&read::<KafkaCluster>(object)?.spec.config),
        "KafkaTopic" => configs::check_topic_config(&read::<KafkaTopic>(object)?.spec.config),
        "KafkaUser" => return read::<KafkaUser>(object).map(drop),
        "KafkaConnect" => return read::<KafkaConnect>(object).map(drop),
        "KafkaConnector" => return read::<KafkaConnector>(object).map(drop),
        "KafkaMirror" => return read::<KafkaMirror>(object).map(drop),
        _ => Ok(()),
    };
    settings.map_err(|error| error.to_string())
}
