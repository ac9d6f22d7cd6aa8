use std::{fs, path::PathBuf};

use serde_json::json;

use super::*;
use crate::files::ObjectFiles;

struct Stored {
    files: ObjectFiles,
    path: PathBuf,
    text: String,
    _dir: tempfile::TempDir,
}

impl Stored {
    fn new<T: Editable>(kind: &str, spec: &Value) -> Stored {
        let metadata = json!({"name": "t1", "uid": "1d5b5a26-0d4a-4dcc-969d-df9f4db4f44a"});
        let value =
            json!({"apiVersion": "milena.dev/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec});
        let dir = tempfile::tempdir().unwrap();
        let files = ObjectFiles::open(dir.path().to_owned()).unwrap();
        files.put_editable("things", "t1", &yaml::object::<T>(&value).unwrap()).unwrap();
        let path = dir.path().join("things/t1.yaml");
        Stored { files, text: fs::read_to_string(&path).unwrap(), path, _dir: dir }
    }

    fn topic() -> Stored {
        let config = json!({"cleanup.policy": "compact", "retention.ms": "864000000"});
        Stored::new::<KafkaTopic>(
            "KafkaTopic",
            &json!({"cluster": "milena", "partitions": 3, "config": config}),
        )
    }

    fn load<T: Editable>(&self, content: impl AsRef<[u8]>) -> Result<T, String> {
        fs::write(&self.path, content).unwrap();
        let mut objects =
            self.files.load_editable("things", &Settings::default()).map_err(|error| error.to_string())?;
        assert_eq!(objects.len(), 1);
        Ok(objects.remove(0))
    }

    /// Returns the objects that load after a bit flip or truncation at any byte.
    fn damaged<T: Editable>(&self) -> Vec<T> {
        let bytes = self.text.as_bytes();
        let flipped = (0..bytes.len()).map(|at| {
            let mut bytes = bytes.to_vec();
            // The lowest bit most often yields another valid digit or letter.
            bytes[at] ^= 1;
            bytes
        });
        let load = |content: Vec<u8>| {
            let object = self.load(content).ok()?;
            self.load::<T>(&self.text).unwrap();
            Some(object)
        };
        flipped.chain((0..bytes.len()).map(|end| bytes[..end].to_vec())).filter_map(load).collect()
    }
}

#[test]
fn damage_never_makes_a_topic_keep_less() {
    let stored = Stored::topic();
    let intact: KafkaTopic = stored.load(&stored.text).unwrap();
    for topic in stored.damaged::<KafkaTopic>() {
        assert_eq!(topic.metadata, intact.metadata);
        assert_eq!(topic.spec.config["cleanup.policy"].as_str(), "compact");
        assert!(topic.spec.config["retention.ms"].as_str().parse::<i64>().unwrap() >= 864_000_000);
        assert!(topic.spec.partitions >= 3);
    }
}

#[test]
fn acls_change_by_edits_but_not_by_damage() {
    let acl = |name| json!({"resource": {"type": "topic", "name": name}, "operations": ["Read"]});
    let spec =
        json!({"cluster": "milena", "authorization": {"type": "simple", "acls": [acl("a1"), acl("b2")]}});
    let stored = Stored::new::<KafkaUser>("KafkaUser", &spec);
    let intact: KafkaUser = stored.load(&stored.text).unwrap();
    assert!(stored.damaged::<KafkaUser>().iter().all(|user| user.spec == intact.spec));
    assert_ne!(stored.load::<KafkaUser>(stored.text.replace("Read", "Write")).unwrap().spec, intact.spec);
}

#[test]
fn quota_can_change_by_one_bit_or_lose_its_last_line() {
    let spec = json!({"cluster": "milena", "quotas": {"consumerByteRate": 2000, "producerByteRate": 7000}});
    for (old, new) in [(": 2000", ": 3000"), ("    producerByteRate", "# producerByteRate")] {
        let stored = Stored::new::<KafkaUser>("KafkaUser", &spec);
        let edited = stored.text.replace(old, new);
        let edited: String =
            edited.split_inclusive('\n').filter(|line| !line.starts_with("# producer")).collect();
        assert_ne!(edited, stored.text);
        stored.load::<KafkaUser>(edited).unwrap();
    }
}

#[test]
fn only_config_can_be_deleted() {
    let spec = json!({"cluster": "milena", "partitions": 1, "config": {"retention.ms": "1000"}});
    let stored = Stored::new::<KafkaTopic>("KafkaTopic", &spec);
    let topic: KafkaTopic = stored.load(stored.text.replace("    retention.ms: '1000'\n", "")).unwrap();
    assert!(topic.spec.config.is_empty());
}

#[test]
fn edit_is_compared_with_the_last_accepted_edit() {
    let stored = Stored::topic();
    stored.load::<KafkaTopic>(stored.text.replace("'864000000'", "-1")).unwrap();
    let reverted = fs::read_to_string(&stored.path).unwrap().replace("'-1'", "'864000000'");
    let error = stored.load::<KafkaTopic>(reverted).unwrap_err();
    assert!(error.contains("retention.ms changes from -1 to 864000000"), "{error}");
}

#[test]
fn outdated_copy_approves_no_edit() {
    let stored = Stored::topic();
    let mut topic: KafkaTopic = stored.load(&stored.text).unwrap();
    topic.spec.config.insert("retention.ms".to_owned(), "-1".into());
    // Like 0.2.1, this call does not update the copy.
    stored.files.put("things", "t1", &topic).unwrap();
    let text = fs::read_to_string(&stored.path).unwrap();
    assert!(stored.load::<KafkaTopic>(text.replace("'-1'", "999000000")).is_err());
    stored.load::<KafkaTopic>(text.replace("  ", "    ").replace('\n', " \r\n")).unwrap();
}

#[test]
fn deletion_of_the_only_config_can_be_confirmed() {
    let spec = json!({"cluster": "milena", "partitions": 1, "config": {"retention.ms": "-1"}});
    let stored = Stored::new::<KafkaTopic>("KafkaTopic", &spec);
    let edited = stored.text.replace("    retention.ms: '-1'\n", "");
    assert!(stored.load::<KafkaTopic>(&edited).unwrap_err().contains("remove its first line"));
    let topic: KafkaTopic = stored.load(edited.split_once('\n').unwrap().1).unwrap();
    assert!(topic.spec.config.is_empty());
}

#[test]
fn topic_that_an_earlier_release_has_re_created_opens() {
    let stored = Stored::topic();
    let body = stored.text.split_once('\n').unwrap().1.replace("1d5b5a26", "00000000");
    assert!(stored.load::<KafkaTopic>(&body).unwrap_err().contains("metadata.uid differs"));
    let newer = body.replace("metadata:\n", "metadata:\n  creationTimestamp: 2027-01-01T00:00:00Z\n");
    stored.load::<KafkaTopic>(newer).unwrap();
}
