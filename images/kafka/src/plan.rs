//! What a container is to do, by the settings that it was given for Kafka. Pure: files are read by a function that is handed in.

pub mod guests;
pub mod jaas;
pub mod listeners;
mod logins;
pub mod quorum;
#[cfg(test)]
mod tests;
pub mod tls;

use std::{collections::BTreeMap, net::IpAddr, path::Path};

use milena_crds::settings::{Effect, broker_setting};

use crate::settings::{Settings, list};
use listeners::{Address, Listener};
use quorum::{Quorum, Role};
use tls::Stores;

/// The image's own volume, which Docker makes where the user names none.
const IMAGES_VOLUME: &str = "/var/lib/kafka/data";
/// Where else the images keep their data; Bitnami's comes first.
const OTHER_DATA_DIRS: [&str; 3] = ["/bitnami/kafka/data", "/tmp/kraft-combined-logs", "/tmp/kafka-logs"];
/// A volume here has its folder `data` hidden by the image's own, so the data goes beside that.
const ABOVE_IMAGES_VOLUME: &str = "/var/lib/kafka";

/// A file in the data directory of a container whose broker has run in another one, with the id of that one's directory.
pub const GUEST_NOTE: &str = "milena-guest";

/// Ends of the settings that name a class which decides who logs in, and as whom.
const LOGIN_CLASSES: [&str; 2] = ["sasl.server.callback.handler.class", "principal.builder.class"];

/// What a plan needs to know of its container.
pub struct Surroundings<'a> {
    /// The bytes of a file.
    pub read: &'a dyn Fn(&str) -> Result<Vec<u8>, String>,
    /// Whether a file is there, be it readable or not.
    pub exists: &'a dyn Fn(&str) -> bool,
    /// Where something is mounted.
    pub mounts: &'a [String],
}

impl Surroundings<'_> {
    fn text(&self, path: &str) -> Result<String, String> {
        Ok(String::from_utf8_lossy(&(self.read)(path)?).into_owned())
    }

    fn has_data(&self, dir: &str) -> bool {
        (self.read)(&format!("{dir}/meta.properties")).is_ok()
    }
}

/// What a container's volume says of its earlier starts.
#[derive(Debug, PartialEq)]
pub enum Past {
    /// Nothing.
    None,
    /// That directory has a broker's data.
    Data(String),
    /// Another container has run its broker, on the data directory with that id.
    Guest(String),
}

/// All that follows from the settings.
pub struct Plan {
    /// The broker's id.
    pub id: i32,
    /// Whether the settings say so. Brokers that share a ZooKeeper may leave it open.
    pub has_id: bool,
    /// The broker's rack; empty where it has none.
    pub rack: String,
    /// What this container is among others.
    pub quorum: Quorum,
    /// What it has been.
    pub past: Past,
    /// Where clients are served; the one that brokers would use among themselves comes first.
    pub listeners: Vec<Listener>,
    /// Where Kafka's controller would listen.
    pub controller: Option<Address>,
    /// Whether ZooKeeper is expected in this container.
    pub has_zookeeper: bool,
    /// Passwords by user.
    pub users: BTreeMap<String, String>,
    /// Certificates.
    pub stores: Stores,
    /// Where the data is.
    pub data_dirs: Vec<String>,
    /// The broker's other settings.
    pub config: BTreeMap<String, String>,
    /// Lines for the log.
    pub notes: Vec<String>,
}

impl Plan {
    /// Reads the settings. The error says what cannot work here, and what can.
    pub fn new(mut settings: Settings, around: &Surroundings<'_>) -> Result<Plan, String> {
        let (mut notes, mut config) = (Vec::new(), BTreeMap::new());
        let given_id = node_id(&mut settings)?;
        let (id, has_id) = (given_id.unwrap_or(1), given_id.is_some());
        let quorum = Quorum::take_from(&mut settings, given_id)?;
        let (mut listeners, controller) = listeners::take_from(&mut settings, &quorum.role)?;
        let users = logins::take_from(&mut settings, &mut listeners, around, &mut notes)?;
        let stores = tls::take_from(&mut settings, &mut listeners, around, &mut notes)?;
        match settings.take_first(&["cluster.id", "kraft.cluster.id"]) {
            Some(id) if is_cluster_id(&id) => drop(config.insert("cluster.id".to_owned(), id)),
            Some(id) => {
                notes.push(format!("the cluster's id is not '{id}': an id has 22 letters, digits, - and _"))
            }
            None => {}
        }
        let rack = settings.take("broker.rack").unwrap_or_default();
        // Empty, too: the data directory remembers it from the last start.
        let authorizer = settings.take("authorizer.class.name").unwrap_or_default();
        if !authorizer.is_empty() {
            config.insert("super.users".to_owned(), settings.take("super.users").unwrap_or_default());
        }
        config.insert("authorizer.class.name".to_owned(), authorizer);
        let has_zookeeper = matches!(&quorum.role, Role::Member(point) if point.chroot.is_some() && point.address.is_loopback());
        let data_dirs = data_dirs(&mut settings, around, &mut notes);
        let note = data_dirs.iter().find_map(|dir| around.text(&format!("{dir}/{GUEST_NOTE}")).ok());
        let past = match data_dirs.iter().find(|dir| around.has_data(dir)) {
            Some(dir) => Past::Data(dir.clone()),
            None => note.map_or(Past::None, |note| Past::Guest(note.trim().to_owned())),
        };
        sort_out_rest(settings, &mut config, &mut notes)?;
        Ok(Plan {
            id,
            has_id,
            rack,
            quorum,
            past,
            listeners,
            controller,
            has_zookeeper,
            users,
            stores,
            data_dirs,
            config,
            notes,
        })
    }

    /// The name or address by which other containers know this one.
    pub fn own_host(&self, own_ip: Option<IpAddr>) -> String {
        let known = self.quorum.own_name.clone().or(own_ip.map(|ip| ip.to_string()));
        known.unwrap_or_else(|| "localhost".to_owned())
    }

    /// The listeners, where one that advertises no host has this container's.
    pub fn listeners_known_as(&self, own_ip: Option<IpAddr>) -> Vec<Listener> {
        let own = self.own_host(own_ip);
        let named = |one: &Listener| Listener { advertised: one.advertised.or_host(&own), ..one.clone() };
        self.listeners.iter().map(named).collect()
    }

    /// Whether the broker answers tools that ask ZooKeeper, which cannot log in.
    pub fn serves_zookeeper(&self) -> bool {
        self.has_zookeeper
            && !self.config.contains_key("super.users")
            && self.listeners.iter().all(|listener| !listener.has_sasl() && !listener.requires_certificate)
    }
}

/// Whether a text is an id as `kafka-storage random-uuid` prints them.
fn is_cluster_id(text: &str) -> bool {
    text.len() == 22 && text.bytes().all(|letter| letter.is_ascii_alphanumeric() || b"-_".contains(&letter))
}

fn node_id(settings: &mut Settings) -> Result<Option<i32>, String> {
    match settings.take_first(&["node.id", "broker.id"]).as_deref() {
        // With -1 ZooKeeper would choose one.
        None | Some("-1") => Ok(None),
        Some(text) => text
            .parse()
            .ok()
            .filter(|id| *id >= 0)
            .map(Some)
            .ok_or_else(|| format!("node.id: '{text}' is no number from 0 on")),
    }
}

/// Those that are named; else a volume of the user's goes before the image's own, which cannot be told from one.
fn data_dirs(settings: &mut Settings, around: &Surroundings<'_>, notes: &mut Vec<String>) -> Vec<String> {
    if let Some(dirs) = settings.take_first(&["log.dirs", "log.dir"]) {
        return list(&dirs).map(str::to_owned).collect();
    }
    let is_mount = |dir: &str| around.mounts.iter().any(|mount| mount == dir);
    let is_on_volume = |dir: &&str| {
        let mut mounts = around.mounts.iter();
        mounts.any(|mount| !["/", "/tmp"].contains(&mount.as_str()) && Path::new(dir).starts_with(mount))
    };
    let [of_bitnami, ..] = OTHER_DATA_DIRS;
    let has_data = around.has_data(IMAGES_VOLUME);
    let dir = match OTHER_DATA_DIRS.into_iter().find(is_on_volume) {
        Some(dir) => dir.to_owned(),
        None if is_mount(ABOVE_IMAGES_VOLUME) && is_mount(IMAGES_VOLUME) && !has_data => {
            format!("{ABOVE_IMAGES_VOLUME}/milena-data")
        }
        None if settings.for_bitnami && !is_on_volume(&IMAGES_VOLUME) => of_bitnami.to_owned(),
        None => IMAGES_VOLUME.to_owned(),
    };
    if has_data && dir != IMAGES_VOLUME {
        notes.push(format!(
            "WARNING: the data is in {dir}; what {IMAGES_VOLUME} has is not read unless log.dirs names it"
        ));
    }
    vec![dir]
}

/// Hands the broker the settings that it knows, and names the others in one line: names alone, for values may be secret.
fn sort_out_rest(
    settings: Settings,
    config: &mut BTreeMap<String, String>,
    notes: &mut Vec<String>,
) -> Result<(), String> {
    let mut ignored = Vec::new();
    for (name, written, value) in settings.into_rest() {
        let is_kafkas = value.is_empty() || value.starts_with("org.apache.kafka.");
        if !is_kafkas && LOGIN_CLASSES.iter().any(|end| name.ends_with(end)) {
            return Err(format!(
                "{written}: the Java class {value} cannot be loaded here, and logins would not be checked as it does. \
                 Leave it out, and name users with their passwords, or ssl.principal.mapping.rules"
            ));
        }
        let Some(known) = broker_setting(&name).filter(|known| !matches!(known.effect, Effect::None(_)))
        else {
            ignored.push(written);
            continue;
        };
        match known.check(&value) {
            Ok(()) => drop(config.insert(name, value)),
            Err(_) if known.effect != Effect::Works || value.is_empty() => ignored.push(written),
            // Bounds have changed since the Kafka that the file was written for.
            Err(error) if value.parse::<i64>().is_ok() => {
                notes.push(format!("{written} is ignored: {error}"))
            }
            Err(error) => return Err(format!("{written}: {error}")),
        }
    }
    if !ignored.is_empty() {
        ignored.sort();
        notes.push(format!("ignored, for they have no meaning here: {}", ignored.join(", ")));
    }
    Ok(())
}
