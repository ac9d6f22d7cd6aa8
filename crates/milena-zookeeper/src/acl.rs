//! ZooKeeper ACLs for client-created nodes, with the schemes `world`, `auth` and `digest`.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use crate::{
    error::Code,
    jute::{Frame, Malformed, Reader},
};

/// Permission bits.
pub(crate) mod perms {
    /// Read the node's data and list its children.
    pub(crate) const READ: i32 = 1;
    /// Write the node's data.
    pub(crate) const WRITE: i32 = 2;
    /// Create children.
    pub(crate) const CREATE: i32 = 4;
    /// Delete children.
    pub(crate) const DELETE: i32 = 8;
    /// Change the ACL.
    pub(crate) const ADMIN: i32 = 16;
    /// All permissions.
    pub(crate) const ALL: i32 = 31;
}

/// An identity within an authentication scheme.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Id {
    /// `world`, `auth` or `digest`.
    pub scheme: String,
    /// `anyone` for `world`, empty for `auth`, or the user name and password digest for `digest`.
    pub id: String,
}

/// An ACL entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Acl {
    /// The granted [`perms`] bits.
    pub permissions: i32,
    /// The identity that has these permissions.
    pub id: Id,
}

impl Acl {
    /// Decodes an entry.
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Acl, Malformed> {
        let permissions = reader.int()?;
        let (scheme, id) = (reader.text()?.to_owned(), reader.text()?.to_owned());
        Ok(Acl { permissions, id: Id { scheme, id } })
    }

    /// Encodes the entry.
    pub(crate) fn write(&self, frame: &mut Frame) {
        frame.int(self.permissions).text(&self.id.scheme).text(&self.id.id);
    }

    /// Returns the entry's memory usage in bytes.
    pub(crate) fn size(&self) -> usize {
        size_of::<Acl>() + self.id.scheme.len() + self.id.id.len()
    }
}

/// Maximum number of entries in a znode's ACL, counted after each `auth` entry is expanded to one entry per
/// identity of the client.
const MAX_ENTRIES: usize = 256;
/// Maximum length of a user name in bytes.
const MAX_USER_BYTES: usize = 1024;
/// Maximum number of identities of one connection.
pub(crate) const MAX_IDENTITIES: usize = 32;

/// Returns the ACL that grants everything to everyone, which Kafka's tools and most clients use.
pub(crate) fn open() -> Vec<Acl> {
    vec![Acl { permissions: perms::ALL, id: Id { scheme: "world".to_owned(), id: "anyone".to_owned() } }]
}

/// Returns the identity for the credentials `user:password`.
///
/// # Errors
/// Returns `AuthFailed` for any scheme other than `digest`, and for a user name longer than
/// [`MAX_USER_BYTES`].
pub(crate) fn identify(scheme: &str, credentials: &[u8]) -> Result<Id, Code> {
    if scheme != "digest" {
        return Err(Code::AuthFailed);
    }
    let user = credentials.split(|byte| *byte == b':').next().unwrap_or_default();
    if user.len() > MAX_USER_BYTES {
        return Err(Code::AuthFailed);
    }
    let hash = STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, credentials));
    Ok(Id { scheme: scheme.to_owned(), id: format!("{}:{hash}", String::from_utf8_lossy(user)) })
}

/// Expands the `auth` entries of a requested ACL to the client's identities, and removes duplicates.
///
/// # Errors
/// Returns `InvalidAcl` if the ACL is empty, has more than [`MAX_ENTRIES`] entries, or has an invalid
/// identity.
pub(crate) fn resolve(requested: Vec<Acl>, client: &[Id]) -> Result<Vec<Acl>, Code> {
    let mut resolved: Vec<Acl> = Vec::new();
    let mut add = |acl: Acl| {
        if resolved.len() <= MAX_ENTRIES && !resolved.contains(&acl) {
            resolved.push(acl);
        }
    };
    for acl in requested {
        match (acl.id.scheme.as_str(), acl.id.id.as_str()) {
            ("world", "anyone") => add(acl),
            ("digest", id) if id.split(':').count() == 2 => add(acl),
            ("auth", _) if !client.is_empty() => {
                client.iter().for_each(|id| add(Acl { permissions: acl.permissions, id: id.clone() }));
            }
            _ => return Err(Code::InvalidAcl),
        }
    }
    if resolved.is_empty() || resolved.len() > MAX_ENTRIES { Err(Code::InvalidAcl) } else { Ok(resolved) }
}

/// Checks that the ACL grants a permission to the client.
///
/// # Errors
/// Returns `NoAuth` if it does not.
pub(crate) fn check(list: &[Acl], client: &[Id], permission: i32) -> Result<(), Code> {
    let is_world = |id: &Id| id.scheme == "world" && id.id == "anyone";
    let allows =
        |acl: &Acl| acl.permissions & permission != 0 && (is_world(&acl.id) || client.contains(&acl.id));
    if list.iter().any(allows) { Ok(()) } else { Err(Code::NoAuth) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn auth_entries_do_not_expand_without_bound() {
        let client: Vec<Id> =
            (0..16).map(|user| identify("digest", format!("{user}:p").as_bytes()).unwrap()).collect();
        let auth = |permissions| Acl { permissions, id: Id { scheme: "auth".to_owned(), id: String::new() } };
        assert_eq!(resolve((0..16).map(auth).collect(), &client).unwrap().len(), MAX_ENTRIES);
        assert_eq!(resolve((0..17).map(auth).collect(), &client), Err(Code::InvalidAcl));
        assert_eq!(identify("digest", &[b'u'; MAX_USER_BYTES + 1]), Err(Code::AuthFailed));
    }

    #[test]
    fn digest_matches_zookeeper() {
        // The expected digest is the output of ZooKeeper's `DigestAuthenticationProvider` for `super:test`.
        let id = identify("digest", b"super:test").unwrap();
        assert_eq!(id.id, "super:D/InIHSb7yEEbrWz8b9l71RjZJU=");
        assert_eq!(identify("sasl", b""), Err(Code::AuthFailed));
    }

    #[test]
    fn auth_acl_grants_access_only_to_the_creator() {
        let (me, other) = (identify("digest", b"me:1").unwrap(), identify("digest", b"other:1").unwrap());
        let own = Acl { permissions: perms::ALL, id: Id { scheme: "auth".to_owned(), id: String::new() } };
        let list = resolve(vec![own.clone(), own.clone()], std::slice::from_ref(&me)).unwrap();
        assert_eq!(list.len(), 1);
        assert_eq!(check(&list, &[me], perms::READ), Ok(()));
        assert_eq!(check(&list, &[other], perms::READ), Err(Code::NoAuth));
        assert_eq!(check(&list, &[], perms::READ), Err(Code::NoAuth));
        assert_eq!(
            (resolve(vec![own], &[]), resolve(vec![], &[])),
            (Err(Code::InvalidAcl), Err(Code::InvalidAcl))
        );
        assert_eq!(check(&open(), &[], perms::DELETE), Ok(()));
    }
}
