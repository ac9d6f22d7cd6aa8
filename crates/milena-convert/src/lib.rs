//! Milena's objects from Strimzi's, from a `server.properties`, and from MirrorMaker's settings.
//!
//! Files are read into trees that know their lines. Conversions take from them what has a counterpart, and whatever none took
//! becomes a [`Note`]. What cannot be carried over never opens anything: a listener goes with its login, and a user's rights go
//! with a rule that denies. Nothing here does I/O.

mod listeners;
mod mirror;
mod notes;
mod objects;
mod patterns;
mod properties;
mod read;
mod secrets;
mod settings;
mod strimzi;
mod tree;
mod write;

use std::fmt;

use serde_json::Value;

pub use notes::Note;
pub use write::yaml;

use mirror::Source;
use objects::{Target, label};
use read::Document;
use secrets::Secrets;
use tree::Field;

/// The KafkaCluster's name where nothing gives it one.
const USUAL_CLUSTER: &str = "kafka-milena";
/// The same of a KafkaMirror.
const USUAL_MIRROR: &str = "old-kafka";
const MAX_CLUSTER_NAME: usize = 48;

/// A file.
#[derive(Clone)]
pub struct Input {
    /// What notes call it.
    pub name: String,
    /// What is in it, in any usual encoding.
    pub bytes: Vec<u8>,
}

/// What people say beside the files.
#[derive(Clone, Default)]
pub struct Options {
    /// The KafkaCluster's name.
    pub cluster: Option<String>,
    /// The namespace of all objects.
    pub namespace: Option<String>,
    /// Where the mirror reaches the source.
    pub source: Option<String>,
    /// Settings of a client that reaches the source, and may read all of it. Later ones go before earlier ones.
    pub client: Vec<Input>,
    /// The KafkaUser of Strimzi as which the mirror logs in.
    pub login: Option<String>,
    /// Gives the certificates and keys that a client's settings name by their paths.
    pub read_file: Option<ReadFile>,
}

/// The content of the file at a path, if it can be read.
pub type ReadFile = fn(&str) -> Option<Vec<u8>>;

/// What became of the files.
#[derive(Debug)]
pub struct Converted {
    /// Objects for `kubectl apply`, each behind those that it names.
    pub objects: Vec<Value>,
    /// What was left out, and what else people have to know, in the order of the files.
    pub notes: Vec<Note>,
}

/// Why nothing is converted, with file and line where there is one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreadable(String);

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Unreadable {}

/// A conversion under way.
struct Conversion<'a> {
    options: &'a Options,
    /// What [`Options::client`] says.
    client: Vec<(&'a str, Field<'a>)>,
    secrets: Secrets<'a>,
    objects: Vec<Value>,
    mirrors: Vec<Value>,
}

/// Converts files together: objects in one may name those in another.
///
/// # Errors
/// A file is neither YAML nor properties, or the options do not fit the files.
pub fn convert(inputs: &[Input], options: &Options) -> Result<Converted, Unreadable> {
    check(options)?;
    let (documents, client) = (read_all(inputs)?, read_all(&options.client)?);
    let of_kind = |is_properties| {
        let fitting = documents.iter().filter(move |document| document.is_properties == is_properties);
        fitting.map(Document::field).collect::<Vec<_>>()
    };
    let mut conversion = Conversion {
        options,
        client: client.iter().flat_map(|document| document.field().entries()).collect(),
        secrets: Secrets::default(),
        objects: Vec::new(),
        mirrors: Vec::new(),
    };
    strimzi::convert(&mut conversion, &of_kind(false))?;
    properties::convert(&mut conversion, &of_kind(true));
    if conversion.mirrors.is_empty() && (options.source.is_some() || !client.is_empty()) {
        conversion.add_mirror_alone()?;
    }
    let Conversion { secrets, objects, mirrors, .. } = conversion;
    let objects = [secrets.finish(), objects, mirrors].concat();
    Ok(Converted { objects, notes: documents.iter().chain(&client).flat_map(notes::of).collect() })
}

fn read_all(inputs: &[Input]) -> Result<Vec<Document<'_>>, Unreadable> {
    let each = inputs.iter().map(read::documents).collect::<Result<Vec<_>, _>>()?;
    Ok(each.into_iter().flatten().collect())
}

fn check(options: &Options) -> Result<(), Unreadable> {
    match &options.cluster {
        Some(name) if *name != label(name, MAX_CLUSTER_NAME) || name.ends_with("-bootstrap") => {
            Err(Unreadable(format!(
                "no KafkaCluster can be called {name}: up to {MAX_CLUSTER_NAME} lower-case letters, digits and hyphens, with a \
             letter first and no -bootstrap last"
            )))
        }
        _ => Ok(()),
    }
}

impl<'a> Conversion<'a> {
    /// The KafkaCluster that the options name, else this one.
    fn target(&self, name: String, namespace: Option<&'a str>) -> Target<'a> {
        let Options { cluster, namespace: wanted, .. } = self.options;
        Target { name: cluster.clone().unwrap_or(name), namespace: wanted.as_deref().or(namespace) }
    }

    /// For a source of which only the address is known, as of a cloud's Kafka.
    fn add_mirror_alone(&mut self) -> Result<(), Unreadable> {
        let of_others = self.objects.iter().find_map(|object| object.pointer("/spec/cluster")?.as_str());
        let cluster = self.target(of_others.unwrap_or(USUAL_CLUSTER).to_owned(), None);
        let source = self.told_source(String::new()).unwrap_or_else(|| self.source_at(String::new()));
        if source.address.is_empty() {
            return Err(Unreadable("nothing says where the source is: --bootstrap-server does".to_owned()));
        }
        self.add_mirror(USUAL_MIRROR, &cluster, source, Vec::new());
        Ok(())
    }

    /// A source without TLS or a login, at the address in the options, else at this one.
    fn source_at(&self, address: String) -> Source {
        Source { address: self.options.source.clone().unwrap_or(address), ..Source::default() }
    }

    /// The source as the options reach it, where they have a client's settings.
    fn told_source(&self, address: String) -> Option<Source> {
        if self.client.is_empty() {
            return None;
        }
        let mut source = Source { address, ..Source::default() };
        source.take_client_settings(&self.client, self.options.read_file);
        Some(Source { address: self.source_at(source.address.clone()).address, ..source })
    }
}
