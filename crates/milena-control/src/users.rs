//! What clients change about users, and what that is in a KafkaUser.

use std::collections::BTreeMap;

use milena_auth::acl::{Binding, add_binding, remove_binding};
use milena_crds::{KafkaUserSpec, credentials::UserCredentials, names, user::UserAuthorization};

use crate::quotas::{self, QuotaChanges, Whose};

/// The user that stands for all.
const EVERYBODY: &str = "*";

/// Rules to add to a user's and to take from them.
#[derive(Clone, Debug, Default)]
pub struct AclChanges {
    /// Rules that the user is to have.
    pub add: Vec<Binding>,
    /// Rules that the user is not to have.
    pub remove: Vec<Binding>,
}

/// Changes what a user's passwords are checked against. It may be done more than once, each time on what is kept by then.
pub type CredentialEdit = Box<dyn Fn(&mut UserCredentials) + Send + Sync>;

/// A change of one KafkaUser.
#[derive(Clone, Debug)]
pub enum UserEdit {
    /// What the user may do.
    Acls(AclChanges),
    /// How much the user may use, by one client where one is named.
    Quotas(Option<Whose>, QuotaChanges),
}

impl UserEdit {
    /// Whether it only takes away: nothing is to be done where there is no KafkaUser.
    pub fn only_removes(&self) -> bool {
        match self {
            UserEdit::Acls(changes) => changes.add.is_empty(),
            UserEdit::Quotas(_, changes) => changes.values().all(Option::is_none),
        }
    }

    /// The part of it that concerns all further objects of a user that has several.
    pub fn removals(&self) -> UserEdit {
        match self {
            UserEdit::Acls(changes) => {
                UserEdit::Acls(AclChanges { add: Vec::new(), remove: changes.remove.clone() })
            }
            UserEdit::Quotas(client, changes) => {
                let removed = changes.keys().map(|quota| (*quota, None));
                UserEdit::Quotas(client.clone(), removed.collect())
            }
        }
    }

    /// Changes what an object asks for.
    pub fn apply(&self, spec: &mut KafkaUserSpec) {
        match self {
            UserEdit::Quotas(client, changes) => quotas::change_own(spec, client.as_ref(), changes),
            UserEdit::Acls(changes) => {
                let nothing = || UserAuthorization { kind: Default::default(), acls: Vec::new() };
                let mut authorization = spec.authorization.take().unwrap_or_else(nothing);
                changes.remove.iter().for_each(|binding| remove_binding(&mut authorization.acls, binding));
                changes.add.iter().for_each(|binding| add_binding(&mut authorization.acls, binding));
                spec.authorization = Some(authorization).filter(|now| !now.acls.is_empty());
            }
        }
    }
}

/// What a KafkaUser asks for that a broker makes for a user; `object` is the object's name.
pub fn new_spec(cluster: &str, object: &str, user: &str) -> KafkaUserSpec {
    KafkaUserSpec {
        cluster: cluster.to_owned(),
        user_name: (object != user).then(|| user.to_owned()),
        authentication: None,
        authorization: None,
        quotas: None,
        quotas_by_client: BTreeMap::new(),
    }
}

/// Names that the KafkaUser of a user may have: the second one where the first is taken.
pub fn object_names(cluster: &str, user: &str) -> [String; 2] {
    let first = if user == EVERYBODY { "everybody".to_owned() } else { names::object_name(user) };
    [first, names::object_name_in(cluster, user)]
}

/// Whether a KafkaUser says nothing of its user.
pub fn is_empty(spec: &KafkaUserSpec) -> bool {
    *spec
        == KafkaUserSpec {
            cluster: spec.cluster.clone(),
            user_name: spec.user_name.clone(),
            authentication: None,
            authorization: None,
            quotas: None,
            quotas_by_client: BTreeMap::new(),
        }
}

/// What a user's passwords are checked against after a change; none where there is no password any more.
pub fn edited_credentials(
    known: Option<&UserCredentials>,
    user: &str,
    edit: &CredentialEdit,
) -> Option<UserCredentials> {
    // What the operator has noted of a password's Secret goes: it is another password.
    let mut credentials = UserCredentials {
        user: user.to_owned(),
        sha256: known.and_then(|known| known.sha256.clone()),
        sha512: known.and_then(|known| known.sha512.clone()),
        ..UserCredentials::default()
    };
    edit(&mut credentials);
    let has_any = credentials.sha256.is_some() || credentials.sha512.is_some();
    has_any.then_some(credentials)
}
