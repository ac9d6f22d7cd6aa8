//! What the command line, or the operator by the environment, says of object storage.

use std::path::PathBuf;

use milena_archive::bucket::{Location, Options};

/// A cluster's bucket, and the one that it begins from.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Object storage")]
pub struct ObjectStorageArgs {
    /// Where topics with remote.storage.enable keep closed segments, and the cluster its catalog: s3://bucket/prefix,
    /// gs://…, az://… or file:///folder. Credentials come from the environment, as for the cloud's own tools.
    #[arg(long, env = "MILENA_OBJECT_STORAGE", value_name = "URL")]
    pub object_storage: Option<Location>,

    /// The server, where it is not the cloud's own, such as http://localhost:9000.
    #[arg(long, env = "MILENA_OBJECT_STORAGE_ENDPOINT", value_name = "URL", requires = "object_storage")]
    pub object_storage_endpoint: Option<String>,

    /// The region of an S3 bucket.
    #[arg(long, env = "MILENA_OBJECT_STORAGE_REGION", value_name = "NAME", requires = "object_storage")]
    pub object_storage_region: Option<String>,

    /// A folder with credentials, a file for each variable, and perhaps the server's ca.crt.
    #[arg(long, env = "MILENA_OBJECT_STORAGE_CREDENTIALS", value_name = "DIR", requires = "object_storage")]
    pub object_storage_credentials: Option<PathBuf>,

    /// A new cluster begins with the topics, settings, rights, offsets and records in another cluster's --object-storage,
    /// which it only reads.
    #[arg(
        long,
        env = "MILENA_RESTORE_FROM",
        value_name = "URL",
        group = "origin",
        requires = "object_storage"
    )]
    pub restore_from: Option<Location>,

    /// The same for a cluster that is thrown away: milena backup delete removes what it wrote.
    #[arg(long, env = "MILENA_COPY_OF", value_name = "URL", group = "origin", requires = "object_storage")]
    pub copy_of: Option<Location>,

    /// Use the last restore point at or before this time, such as 'yesterday 14:30' or a time from milena backup list [default: the latest].
    #[arg(long = "restore-point", alias = "moment", env = "MILENA_MOMENT", value_name = "TIME", requires = "origin", value_parser = milena_admin::typed::time)]
    pub moment: Option<i64>,

    /// Only these of its topics, separated by commas; * stands for anything.
    #[arg(long, env = "MILENA_TOPICS", value_name = "NAMES", requires = "origin", value_delimiter = ',')]
    pub topics: Vec<String>,

    /// But not these.
    #[arg(
        long,
        env = "MILENA_EXCLUDE_TOPICS",
        value_name = "NAMES",
        requires = "origin",
        value_delimiter = ','
    )]
    pub exclude_topics: Vec<String>,
}

impl ObjectStorageArgs {
    /// What the cluster is restored from, or is a copy of.
    pub(super) fn origin(&self) -> Option<&Location> {
        self.restore_from.as_ref().or(self.copy_of.as_ref())
    }

    pub(super) fn options(&self) -> Options {
        Options {
            endpoint: self.object_storage_endpoint.clone(),
            region: self.object_storage_region.clone(),
            credentials: self.object_storage_credentials.clone(),
        }
    }
}
