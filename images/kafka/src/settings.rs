//! Kafka's settings as a container is given them: in variables of three dialects, and in files. Pure.

use std::collections::BTreeMap;

/// Variables without Kafka's prefix that say something, and the settings that they are.
const OTHER_VARIABLES: [(&str, &str); 3] = [
    ("CLUSTER_ID", "cluster.id"),
    ("ALLOW_PLAINTEXT_LISTENER", "allow.plaintext.listener"),
    ("JMX_PORT", "jmx.port"),
];

/// A value, and the name by which the user knows it.
#[derive(Clone)]
struct Given {
    value: String,
    written: String,
}

/// Settings by name. Whoever understands one takes it out; what is left is the broker's, or has no meaning.
#[derive(Clone, Default)]
pub struct Settings {
    all: BTreeMap<String, Given>,
    /// Whether they are written for Bitnami's image, which has defaults of its own: some begin with `KAFKA_CFG_`.
    pub for_bitnami: bool,
}

/// The images spell `.`, `_` and `-` differently, and no two settings differ by them alone.
fn normal(name: &str) -> String {
    let parts = name.split(['.', '_', '-']).filter(|part| !part.is_empty());
    parts.collect::<Vec<_>>().join(".").to_ascii_lowercase()
}

impl Settings {
    /// Says a setting anew, as a file does.
    pub fn set(&mut self, name: &str, value: &str) {
        self.put(name, value, name);
    }

    fn put(&mut self, name: &str, value: &str, written: &str) {
        self.all.insert(normal(name), Given { value: value.trim().to_owned(), written: written.to_owned() });
    }

    /// Lays variables over what is there. `KAFKA_CFG_X` goes before `KAFKA_X`; an empty one says nothing.
    pub fn add_variables(&mut self, variables: &BTreeMap<String, String>) {
        let said = || variables.iter().filter(|(_, value)| !value.trim().is_empty());
        for (variable, value) in said().filter(|(variable, _)| !variable.starts_with("KAFKA_CFG_")) {
            let other = OTHER_VARIABLES.iter().find(|(known, _)| known == variable).map(|(_, name)| *name);
            if let Some(name) = variable.strip_prefix("KAFKA_").or(other) {
                self.put(name, value, variable);
            }
        }
        for (variable, value) in said() {
            if let Some(name) = variable.strip_prefix("KAFKA_CFG_") {
                self.put(name, value, variable);
                self.for_bitnami = true;
            }
        }
    }

    /// The variables whose settings have other values by now.
    pub fn overridden(&self, variables: &BTreeMap<String, String>) -> Vec<String> {
        let mut alone = Settings::default();
        alone.add_variables(variables);
        let differing = alone.into_rest().filter(|(name, _, value)| self.get(name) != Some(value));
        differing.map(|(_, written, _)| written).collect()
    }

    /// A setting's value, unless it is empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.all.get(&normal(name)).map(|given| given.value.as_str()).filter(|value| !value.is_empty())
    }

    /// The same, which is understood with that.
    pub fn take(&mut self, name: &str) -> Option<String> {
        self.all.remove(&normal(name)).map(|given| given.value).filter(|value| !value.is_empty())
    }

    /// Takes all of these names for one thing; the first that is there counts.
    pub fn take_first(&mut self, names: &[&str]) -> Option<String> {
        names.iter().fold(None, |found, name| found.or(self.take(name)))
    }

    /// Takes the values of all settings whose names end so.
    pub fn take_ending(&mut self, end: &str) -> Vec<String> {
        let names: Vec<String> = self.all.keys().filter(|name| name.ends_with(end)).cloned().collect();
        names.iter().filter_map(|name| self.take(name)).collect()
    }

    /// What nobody has taken: each name, the name as it was written, and the value.
    pub fn into_rest(self) -> impl Iterator<Item = (String, String, String)> {
        self.all.into_iter().map(|(name, given)| (name, given.written, given.value))
    }
}

/// The parts of a list with commas.
pub fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty())
}
