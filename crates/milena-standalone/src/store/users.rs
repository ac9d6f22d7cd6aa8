//! Stores users and quotas. SCRAM credentials are in a single file that only its owner can read.

use milena_auth::acl::{AclRule, is_matchable_host};
use milena_control::{
    Refusal,
    mirrored::is_user_of_mirror,
    quotas::{self, QuotaChanges, QuotaEntity, QuotaSubject},
    users::{CredentialEdit, UserEdit, edited_credentials, is_empty, new_spec, object_names},
};
use milena_crds::{KafkaUser, KafkaUserSpec, credentials::UserCredentials, user::SharedQuotas};

use super::Store;
use crate::files::FileError;

const USERS: &str = "kafkausers";
const CREDENTIALS: &str = "credentials";
const QUOTAS: &str = "quotas";
/// Name of the only object in the `credentials` and `quotas` directories.
const ALL: &str = "all";

impl Store {
    /// Loads users, credentials and quotas.
    pub(super) fn load_users(&mut self) -> Result<(), FileError> {
        for user in self.files.load_editable::<KafkaUser>(USERS, &self.settings)? {
            self.publish_user(user);
        }
        let credentials: Vec<UserCredentials> = self.files.load(CREDENTIALS)?.pop().unwrap_or_default();
        self.credentials = credentials.into_iter().map(|one| (one.user.clone(), one)).collect();
        self.publish_credentials();
        self.quotas = self.files.load_editable(QUOTAS, &self.settings)?.pop().unwrap_or_default();
        Ok(())
    }

    /// Returns the KafkaUser with this object name.
    pub(crate) fn user(&self, object: &str) -> Option<&KafkaUser> {
        self.users.get(object)
    }

    /// Returns a user's SCRAM credentials.
    pub(crate) fn credentials_of(&self, user: &str) -> Option<&UserCredentials> {
        self.credentials.get(user)
    }

    /// Writes a KafkaUser.
    pub(crate) fn put_user(&mut self, name: &str, spec: KafkaUserSpec) -> Result<(), FileError> {
        let object = KafkaUser::new(name, spec);
        self.files.put_editable(USERS, name, &object)?;
        self.publish_user(object);
        Ok(())
    }

    /// Deletes a KafkaUser if it exists.
    pub(crate) fn remove_user(&mut self, object: &str) -> Result<(), FileError> {
        if self.users.contains_key(object) {
            self.files.remove(USERS, object)?;
            self.users.remove(object);
            self.assembler.change_users(|users| users.remove(object));
        }
        Ok(())
    }

    fn publish_user(&mut self, object: KafkaUser) {
        self.assembler.change_users(|users| users.apply(&object));
        self.users.insert(object.metadata.name.clone().unwrap_or_default(), object);
    }

    /// Edits a user's KafkaUser, creating it if needed and deleting it if it becomes empty.
    pub(crate) fn alter_user(&mut self, user: &str, edit: &UserEdit) -> Result<(), Refusal> {
        let is_of = |(_, object): &(&String, &KafkaUser)| object.user_name() == user;
        let objects: Vec<String> = self.users.iter().filter(is_of).map(|(name, _)| name.clone()).collect();
        let cluster = self.cluster.metadata.name.clone().unwrap_or_default();
        let free = || object_names(&cluster, user).into_iter().find(|name| !self.users.contains_key(name));
        let first = objects
            .iter()
            .find(|object| !is_user_of_mirror(object, user))
            .cloned()
            .or_else(free)
            .ok_or_else(|| {
                let message = format!(
                    "Cannot create a KafkaUser for user '{user}': all candidate object names are taken."
                );
                Refusal::new(kafka_protocol::ResponseError::PolicyViolation, message)
            })?;
        self.edit_user(&first, new_spec(&cluster, &first, user), edit)?;
        for other in objects.iter().filter(|other| **other != first) {
            self.edit_user(other, new_spec(&cluster, other, user), &edit.removals())?;
        }
        Ok(())
    }

    fn edit_user(&mut self, object: &str, new: KafkaUserSpec, edit: &UserEdit) -> Result<(), FileError> {
        let known = self.users.get(object).map(|user| user.spec.clone());
        let mut spec = known.clone().unwrap_or(new);
        edit.apply(&mut spec);
        if is_empty(&spec) {
            self.remove_user(object)?;
        } else if known.as_ref() != Some(&spec) {
            self.put_user(object, spec)?;
        }
        Ok(())
    }

    /// Changes quotas, in the user's KafkaUser or among the shared quotas.
    pub(crate) fn alter_quotas(&mut self, entity: QuotaEntity, changes: QuotaChanges) -> Result<(), Refusal> {
        let mut shared = self.quotas.clone();
        match entity.user {
            Some(QuotaSubject::Named(user)) => {
                return self.alter_user(&user, &UserEdit::Quotas(entity.client, changes));
            }
            user => quotas::change_shared(&mut shared, user.is_some(), entity.client.as_ref(), &changes),
        }
        Ok(self.put_quotas(shared)?)
    }

    /// Replaces the quotas that belong to no single user.
    pub(crate) fn put_quotas(&mut self, quotas: SharedQuotas) -> Result<(), FileError> {
        self.files.put_editable(QUOTAS, ALL, &quotas)?;
        self.quotas = quotas;
        self.publish_cluster();
        Ok(())
    }

    /// Changes a user's SCRAM credentials.
    pub(crate) fn alter_credentials(&mut self, user: &str, edit: &CredentialEdit) -> Result<(), FileError> {
        let mut all = self.credentials.clone();
        match edited_credentials(all.get(user), user, edit) {
            Some(credentials) => all.insert(user.to_owned(), credentials),
            None => all.remove(user),
        };
        let list: Vec<&UserCredentials> = all.values().collect();
        self.files.put_secret(CREDENTIALS, ALL, &list)?;
        self.credentials = all;
        self.publish_credentials();
        Ok(())
    }

    fn publish_credentials(&mut self) {
        let all = self.credentials.values().cloned();
        self.assembler.change_users(|users| users.set_credentials(all));
    }
}

/// Rejects an ACL rule that could never match.
pub(crate) fn check_rule(rule: &AclRule) -> Result<(), String> {
    if !is_matchable_host(&rule.host) {
        return Err(format!(
            "host '{}' is not a valid address; allowed: *, an IP address or a CIDR range",
            rule.host
        ));
    }
    if rule.resource.name.is_none() && rule.resource.kind != milena_crds::user::AclResourceType::Cluster {
        return Err("the resource has no name; allowed: a name, or * for all".to_owned());
    }
    if rule.operations.is_empty() {
        return Err("the rule has no operations".to_owned());
    }
    Ok(())
}
