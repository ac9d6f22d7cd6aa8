//! Caches the last known users in a private file, so that a broker that starts while the API server is down
//! can still authenticate them and enforce their ACLs.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use milena_control::{
    cluster::{ClusterImage, CredentialsSecret, User, Users},
    private_file,
};
use milena_crds::{KafkaUser, KafkaUserSpec, credentials::UserCredentials, user::SharedQuotas};
use milena_storage::StateFile;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::{sync::watch, task::block_in_place, time::sleep};
use tracing::warn;

use crate::unparsed_user::parse_spec;

const FILE: &str = "last-known-users";
/// Maximum size of the user cache file that the broker reads, in bytes.
const MAX_BYTES: u64 = 256 * 1024 * 1024;
/// Minimum interval between writes of the file, because thousands of users may change in a burst.
const MIN_USERS_FILE_INTERVAL: Duration = Duration::from_secs(1);

/// The path of the cache file.
#[derive(Clone, Debug)]
pub(crate) struct UserCache(PathBuf);

#[derive(Default, Serialize, Deserialize)]
struct Content<Spec> {
    quotas: SharedQuotas,
    objects: Vec<(String, Spec)>,
    credentials: Vec<UserCredentials>,
    /// UID of the credentials Secret, so that a password change during the outage ends sessions afterward.
    #[serde(default)]
    secret_uid: Option<String>,
}

impl UserCache {
    /// Returns the cache in the given log directory.
    pub(crate) fn of(dir: &Path) -> UserCache {
        UserCache(dir.join(FILE))
    }

    /// Returns the image with the cached users added. The image already has the super users. Returns `None` if
    /// authorization is enabled and the cache is unreadable, because the image would lack the deny rules.
    pub(crate) fn add_to(&self, image: &ClusterImage) -> Option<ClusterImage> {
        let content = self.read().inspect_err(|error| {
            warn!(path = %self.0.display(), %error, "failed to read the cached users");
        });
        let content = content.ok().or_else(|| image.users.authorization.is_none().then(Content::default))?;
        let mut users = Users { quotas: Arc::new(content.quotas), ..image.users.as_ref().clone() };
        for (object, spec) in content.objects {
            users.apply(&KafkaUser::new(&object, parse_spec(&object, &spec)));
        }
        let secret =
            CredentialsSecret { uid: content.secret_uid.map(Arc::from), ..CredentialsSecret::default() };
        users.apply_secret(secret, content.credentials);
        Some(ClusterImage { users: Arc::new(users), ..image.clone() })
    }

    fn read(&self) -> io::Result<Content<Value>> {
        let found = private_file::read(&self.0, MAX_BYTES)?.ok_or(io::ErrorKind::NotFound)?;
        Ok(serde_json::from_slice(&found)?)
    }

    /// Updates the file whenever the users change, until the channel closes.
    pub(crate) async fn follow(self, mut images: watch::Receiver<Arc<ClusterImage>>) {
        let mut kept = Arc::<Users>::default();
        // The channel's initial image is an empty placeholder, which must not replace the file.
        while images.changed().await.is_ok() {
            let users = images.borrow_and_update().clone();
            if !users.from_cache && !Arc::ptr_eq(&users.users, &kept) {
                kept = users.users.clone();
                if let Err(error) = block_in_place(|| self.write(&kept)) {
                    warn!(path = %self.0.display(), %error, "failed to cache users for a restart without the API server");
                }
                sleep(MIN_USERS_FILE_INTERVAL).await;
            }
        }
    }

    fn write(&self, users: &Users) -> io::Result<()> {
        let content = Content {
            quotas: users.quotas.as_ref().clone(),
            objects: users
                .objects
                .iter()
                .map(|(name, user)| (name.to_string(), spec_to_cache(name, user)))
                .collect(),
            credentials: users.credentials.values().map(|one| one.as_ref().clone()).collect(),
            secret_uid: users.credentials_secret.uid.as_deref().map(str::to_owned),
        };
        StateFile::at(&self.0).private().write(&serde_json::to_vec(&content)?)
    }
}

/// Returns a spec that names the user's principal without the status, which overrides a changed `spec.userName`.
fn spec_to_cache(object: &str, user: &User) -> KafkaUserSpec {
    let mut cached = KafkaUser::new(object, user.spec.clone());
    if cached.user_name() != *user.name {
        cached.spec.user_name = Some(user.name.to_string());
    }
    cached.spec
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use milena_crds::user::Authorization;

    use super::*;

    #[test]
    fn cached_acls_stay_with_their_principal() {
        let user =
            User { name: "alice".into(), spec: milena_control::users::new_spec("demo", "a", "renamed") };
        assert_eq!(spec_to_cache("a", &user).user_name.as_deref(), Some("alice"));
    }

    #[test]
    fn users_are_cached_in_a_private_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = UserCache::of(dir.path());
        let authorization = Some(Arc::new(Authorization::default()));
        let remembered = Users { authorization, ..Users::default() };
        let image = ClusterImage { users: Arc::new(remembered), ..ClusterImage::default() };
        assert!(file.add_to(&image).is_none());

        let mut users = image.users.as_ref().clone();
        let spec = milena_control::users::new_spec("demo", "alice--1", "Alice");
        users.apply(&KafkaUser::new("alice--1", spec));
        users.set_credentials(
            [UserCredentials { user: "Alice".to_owned(), ..Default::default() }].into_iter(),
        );
        file.write(&users).unwrap();
        assert_eq!(fs::metadata(&file.0).unwrap().permissions().mode() & 0o777, 0o600);
        let found = file.add_to(&image).unwrap().users;
        assert_eq!(found.objects, users.objects);
        assert_eq!((found.credentials.len(), found.authorization.is_some()), (1, true));
        fs::write(&file.0, "{").unwrap();
        assert!(file.add_to(&image).is_none());
        assert!(file.add_to(&ClusterImage::default()).is_some());
    }
}
