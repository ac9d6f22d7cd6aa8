//! Deprecated aliases for renamed items.

use milena_crds::settings::Config;

use crate::{SchemaValidation, Values};

/// The former name of [`SchemaValidation`].
#[deprecated(note = "renamed to `SchemaValidation`")]
pub type SchemaDemands = SchemaValidation;

impl Values {
    /// The former name of [`Self::cluster_default`].
    #[deprecated(note = "renamed to `cluster_default`")]
    pub fn usual(&self, name: &str) -> Option<&str> {
        self.cluster_default(name)
    }

    /// The former name of [`Self::with_cluster_defaults`].
    #[deprecated(note = "renamed to `with_cluster_defaults`")]
    #[must_use]
    pub fn in_cluster(self, defaults: &Config) -> Values {
        self.with_cluster_defaults(defaults)
    }
}
