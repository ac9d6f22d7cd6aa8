//! Users: what people apply and clients change. What passwords are checked against is in one file, which nobody else may read.

use milena_auth::acl::AclRule;
use milena_crds::{KafkaUser, KafkaUserSpec, credentials::UserCredentials, user::SharedQuotas};

use super::Store;
use crate::{
    Refusal,
    embedded::files::FileError,
    mirrored::is_user_of_mirror,
    quotas::{self, QuotaChanges, QuotaEntity, Whose},
    users::{CredentialEdit, UserEdit, edited_credentials, is_empty, new_spec, object_names},
};

const USERS: &str = "kafkausers";
const CREDENTIALS: &str = "credentials";
const QUOTAS: &str = "quotas";
/// The one object of each of these two folders.
const ALL: &str = "all";

impl Store {
    /// Reads all that is kept of users.
    pub(super) fn load_users(&mut self) -> Result<(), FileError> {
        for user in self.files.load::<KafkaUser>(USERS)? {
            self.show_user(user);
        }
        let credentials: Vec<UserCredentials> = self.files.load(CREDENTIALS)?.pop().unwrap_or_default();
        self.credentials = credentials.into_iter().map(|one| (one.user.clone(), one)).collect();
        self.show_credentials();
        self.quotas = self.files.load(QUOTAS)?.pop().unwrap_or_default();
        Ok(())
    }

    /// The KafkaUser of that name.
    pub fn user(&self, object: &str) -> Option<&KafkaUser> {
        self.users.get(object)
    }

    /// What a user's passwords are checked against.
    pub fn credentials_of(&self, user: &str) -> Option<&UserCredentials> {
        self.credentials.get(user)
    }

    /// Writes a KafkaUser.
    pub fn put_user(&mut self, name: &str, spec: KafkaUserSpec) -> Result<(), FileError> {
        let object = KafkaUser::new(name, spec);
        self.files.put(USERS, name, &object)?;
        self.show_user(object);
        Ok(())
    }

    /// Deletes a KafkaUser; one that is gone is no error.
    pub fn remove_user(&mut self, object: &str) -> Result<(), FileError> {
        if self.users.contains_key(object) {
            self.files.remove(USERS, object)?;
            self.users.remove(object);
            self.assembler.change_users(|users| users.remove(object));
        }
        Ok(())
    }

    fn show_user(&mut self, object: KafkaUser) {
        self.assembler.change_users(|users| users.apply(&object));
        self.users.insert(object.metadata.name.clone().unwrap_or_default(), object);
    }

    /// Changes the KafkaUser of a user, which is made where there is none, and goes where it says nothing any more.
    pub fn alter_user(&mut self, user: &str, edit: &UserEdit) -> Result<(), Refusal> {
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
                let message = format!("No KafkaUser can be made for user '{user}': its names are taken.");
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

    /// Changes quotas, where they belong.
    pub fn alter_quotas(&mut self, entity: QuotaEntity, changes: QuotaChanges) -> Result<(), Refusal> {
        let mut shared = self.quotas.clone();
        match entity.user {
            Some(Whose::Named(user)) => {
                return self.alter_user(&user, &UserEdit::Quotas(entity.client, changes));
            }
            user => quotas::change_shared(&mut shared, user.is_some(), entity.client.as_ref(), &changes),
        }
        Ok(self.put_quotas(shared)?)
    }

    /// Puts other quotas in the place of those that belong to no single user.
    pub fn put_quotas(&mut self, quotas: SharedQuotas) -> Result<(), FileError> {
        self.files.put(QUOTAS, ALL, &quotas)?;
        self.quotas = quotas;
        self.show_cluster();
        Ok(())
    }

    /// Changes what a user's passwords are checked against.
    pub fn alter_credentials(&mut self, user: &str, edit: &CredentialEdit) -> Result<(), FileError> {
        let mut all = self.credentials.clone();
        match edited_credentials(all.get(user), user, edit) {
            Some(credentials) => all.insert(user.to_owned(), credentials),
            None => all.remove(user),
        };
        let list: Vec<&UserCredentials> = all.values().collect();
        self.files.put_secret(CREDENTIALS, ALL, &list)?;
        self.credentials = all;
        self.show_credentials();
        Ok(())
    }

    fn show_credentials(&mut self) {
        let all = self.credentials.values().cloned();
        self.assembler.change_users(|users| users.set_credentials(all));
    }
}

/// Why nobody could meet a rule, if nobody could.
pub fn check_rule(rule: &AclRule) -> Result<(), String> {
    if rule.host != "*" && rule.host.parse::<std::net::IpAddr>().is_err() {
        return Err(format!("host '{}' is no address; allowed: * or an IP address", rule.host));
    }
    if rule.resource.name.is_none() && rule.resource.kind != milena_crds::user::AclResourceType::Cluster {
        return Err("the resource has no name; allowed: a name, or * for all".to_owned());
    }
    if rule.operations.is_empty() {
        return Err("there are no operations".to_owned());
    }
    Ok(())
}
