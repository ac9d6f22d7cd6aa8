//! Writes the archive of a support bundle.

mod redact;

use std::{
    io,
    path::{Path, PathBuf, absolute},
    time::Duration,
};

use flate2::{Compression, write::GzEncoder};
use hyper::{Request, header::HOST};
use milena_admin::Stream;
use serde::Serialize;
use tempfile::NamedTempFile;
use tokio::time::timeout;

use crate::{CommandError, output::escape};

/// Time limit for collecting one file.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum size of one process's metrics, in bytes.
const MAX_METRICS_BYTES: usize = 64 << 20;

/// A compressed tar archive that appears at its path only when it is complete.
pub(crate) struct Bundle {
    archive: tar::Builder<GzEncoder<NamedTempFile>>,
    path: PathBuf,
    files: usize,
    errors: String,
}

impl Bundle {
    pub(crate) fn create(path: &Path) -> io::Result<Bundle> {
        if path.exists() {
            return Err(io::Error::other("the file already exists"));
        }
        let file = NamedTempFile::new_in(absolute(path)?.with_file_name(""))?;
        Ok(Bundle {
            archive: tar::Builder::new(GzEncoder::new(file, Compression::default())),
            path: path.to_owned(),
            files: 0,
            errors: String::new(),
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.files == 0
    }

    /// Adds a file, or reports why its content is unavailable. Fails only if the archive cannot be written.
    pub(crate) async fn add(
        &mut self,
        name: &str,
        content: impl Future<Output = Result<Vec<u8>, CommandError>>,
    ) -> io::Result<()> {
        match timeout(TIMEOUT, Box::pin(content))
            .await
            .unwrap_or_else(|_| Err(CommandError::new("timed out")))
        {
            Ok(content) => self.append(name, &content)?,
            Err(error) => self.report(name, error),
        }
        Ok(())
    }

    /// Adds `NAME.json`, without the values that could be secrets.
    pub(crate) async fn add_json<T: Serialize, E: Into<CommandError>>(
        &mut self,
        name: &str,
        content: impl Future<Output = Result<T, E>>,
    ) -> io::Result<()> {
        let json = async {
            let mut value =
                serde_json::to_value(content.await.map_err(Into::into)?).map_err(CommandError::new)?;
            redact::redact(&mut value);
            Ok(format!("{value:#}\n").into_bytes())
        };
        self.add(&format!("{name}.json"), json).await
    }

    /// Prints why a part is missing, and adds that to `errors.txt`.
    pub(crate) fn report(&mut self, part: &str, error: CommandError) {
        if let CommandError::Failed { error, .. } = error.context(part) {
            eprintln!("warning: {}", escape::line(&error));
            self.errors += &format!("{error}\n");
        }
    }

    pub(crate) fn finish(mut self) -> io::Result<()> {
        let errors = std::mem::take(&mut self.errors);
        self.append("errors.txt", errors.as_bytes())?;
        self.archive.into_inner()?.finish()?.persist_noclobber(self.path)?;
        Ok(())
    }

    fn append(&mut self, name: &str, content: &[u8]) -> io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(u64::try_from(content.len()).map_err(io::Error::other)?);
        header.set_mode(0o644);
        header.set_mtime(jiff::Timestamp::now().as_second().unsigned_abs());
        self.files += 1;
        self.archive.append_data(&mut header, format!("milena-support/{name}"), content)
    }
}

/// Requests `/metrics` over an open connection.
pub(crate) async fn fetch_metrics(stream: impl Stream + 'static) -> Result<Vec<u8>, CommandError> {
    let request = Request::get("/metrics")
        .header(HOST, "localhost")
        .body(Default::default())
        .map_err(CommandError::new)?;
    let mut connection = milena_http::Connection::new(stream).await.map_err(CommandError::new)?;
    let response = connection.send(request, MAX_METRICS_BYTES).await.map_err(CommandError::new)?;
    if !response.status().is_success() {
        return Err(CommandError::new(response.status()));
    }
    Ok(response.into_body().into())
}
