//! What rules say of the resources of one kind, by name.

use std::{collections::HashMap, net::IpAddr};

use milena_crds::user::AclPatternType;

use super::operations::Rights;

/// The name that stands for all.
pub const EVERY: &str = "*";

/// What rules say from each address.
#[derive(Clone, Debug, Default)]
struct ByHost {
    any: Rights,
    /// What is said of single addresses beyond that.
    some: Vec<(IpAddr, Rights)>,
}

impl ByHost {
    fn add(&mut self, host: Option<IpAddr>, rights: Rights) {
        let Some(host) = host else {
            self.any = self.any | rights;
            return;
        };
        match self.some.iter_mut().find(|(known, _)| *known == host) {
            Some((_, known)) => *known = *known | rights,
            None => self.some.push((host, rights)),
        }
    }

    fn add_all(&mut self, other: &ByHost) {
        self.any = self.any | other.any;
        other.some.iter().for_each(|(host, rights)| self.add(Some(*host), *rights));
    }

    fn from(&self, host: IpAddr) -> Rights {
        self.some
            .iter()
            .filter(|(known, _)| *known == host)
            .fold(self.any, |rights, (_, more)| rights | *more)
    }
}

/// Rights by the names of resources. Each entry has all that is said of what it stands for: what shorter prefixes and `*` say
/// is in it, so that the most exact entry is the answer.
#[derive(Clone, Debug, Default)]
pub struct Names {
    exact: HashMap<Box<str>, ByHost>,
    /// Sorted by their text.
    prefixes: Vec<Prefix>,
    every: ByHost,
}

#[derive(Clone, Debug)]
struct Prefix {
    text: Box<str>,
    /// The longest other one that this begins with.
    shorter: Option<usize>,
    rights: ByHost,
}

/// What one rule says.
pub struct Said<'a> {
    /// The name.
    pub name: &'a str,
    /// Whether names that begin so are meant, too.
    pub pattern: AclPatternType,
    /// From which address; none: from any.
    pub host: Option<IpAddr>,
    /// What.
    pub rights: Rights,
}

impl Names {
    /// What these rules say.
    pub fn new<'a>(rules: impl Iterator<Item = Said<'a>>) -> Names {
        let (mut exact, mut prefixes) = (HashMap::<&str, ByHost>::new(), HashMap::<&str, ByHost>::new());
        let mut every = ByHost::default();
        for Said { name, pattern, host, rights } in rules {
            let entry = match pattern {
                AclPatternType::Prefix => prefixes.entry(name).or_default(),
                AclPatternType::Literal if name == EVERY => &mut every,
                AclPatternType::Literal => exact.entry(name).or_default(),
            };
            entry.add(host, rights);
        }
        let mut names = Names { exact: HashMap::new(), prefixes: chained(prefixes, &every), every };
        names.exact = exact
            .into_iter()
            .map(|(name, mut rights)| {
                rights.add_all(names.beginning(name));
                (Box::from(name), rights)
            })
            .collect();
        names
    }

    /// What is said of the resource of that name.
    pub fn of(&self, name: &str, host: IpAddr) -> Rights {
        self.exact.get(name).unwrap_or_else(|| self.beginning(name)).from(host)
    }

    /// What is said of all names that begin so.
    pub fn of_all(&self, beginning: &str, host: IpAddr) -> Rights {
        self.beginning(beginning).from(host)
    }

    /// What the longest prefix of a name says; where it has none, what is said of all.
    fn beginning(&self, name: &str) -> &ByHost {
        // All between a prefix of the name and the name itself begin with that prefix, too.
        let before = self.prefixes.partition_point(|prefix| *prefix.text <= *name);
        let mut next = before.checked_sub(1);
        while let Some(prefix) = next.and_then(|index| self.prefixes.get(index)) {
            if name.starts_with(&*prefix.text) {
                return &prefix.rights;
            }
            next = prefix.shorter;
        }
        &self.every
    }

    /// The names of which something is said.
    pub fn exact(&self) -> impl Iterator<Item = &str> {
        self.exact.keys().map(AsRef::as_ref)
    }

    /// The beginnings of names of which something is said; the empty one stands for all.
    pub fn beginnings(&self) -> impl Iterator<Item = &str> {
        self.prefixes.iter().map(|prefix| prefix.text.as_ref()).chain([""])
    }
}

/// Sorted, each with what shorter ones say.
fn chained(prefixes: HashMap<&str, ByHost>, every: &ByHost) -> Vec<Prefix> {
    let mut sorted: Vec<(&str, ByHost)> = prefixes.into_iter().collect();
    sorted.sort_unstable_by_key(|(text, _)| *text);
    let mut chained: Vec<Prefix> = Vec::with_capacity(sorted.len());
    for (text, mut rights) in sorted {
        let mut shorter = chained.len().checked_sub(1);
        while let Some(other) = shorter.and_then(|index| chained.get(index)) {
            if text.starts_with(&*other.text) {
                break;
            }
            shorter = other.shorter;
        }
        let above = shorter.and_then(|index| chained.get(index)).map_or(every, |other| &other.rights);
        rights.add_all(above);
        chained.push(Prefix { text: text.into(), shorter, rights });
    }
    chained
}
