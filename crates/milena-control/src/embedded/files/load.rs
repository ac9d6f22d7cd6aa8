//! Reads the objects' files, which editors, file managers and users may have touched.

use std::{
    ffi::OsStr,
    fs, io,
    path::{Path, PathBuf},
};

use serde::de::DeserializeOwned;
use serde_json::Value;
use tracing::{info, warn};

use super::{FileError, MAX_OBJECT_BYTES, ObjectFiles, Readers, failed};
use crate::{
    cluster::Settings,
    embedded::{
        checksum::ObjectText,
        edits::{self, Editable},
        yaml,
    },
};

/// Takes the saved and the edited text, and returns the text to store or why the edit needs a confirmation.
type Review<'a> = &'a dyn Fn(&str, &str) -> Result<String, String>;

impl ObjectFiles {
    /// Loads all objects of a kind.
    ///
    /// # Errors
    /// A file cannot be read, or its content has changed.
    pub fn load<T: DeserializeOwned>(&self, kind: &str) -> Result<Vec<T>, FileError> {
        self.load_with(kind, None)
    }

    /// Loads all objects of a kind, and accepts harmless edits.
    pub(in crate::embedded) fn load_editable<T: Editable>(
        &self,
        kind: &str,
        inherited: &Settings,
    ) -> Result<Vec<T>, FileError> {
        self.load_with(kind, Some(&|saved: &str, edited: &str| edits::review::<T>(saved, edited, inherited)))
    }

    fn load_with<T: DeserializeOwned>(
        &self,
        kind: &str,
        review: Option<Review<'_>>,
    ) -> Result<Vec<T>, FileError> {
        let mut objects = Vec::new();
        for path in list(&self.root.join(kind))? {
            let name = path.file_stem().and_then(OsStr::to_str).unwrap_or_default();
            let text = read(&path)?;
            if let Some(original) = original_of_copy(&path, kind, name, &text) {
                warn!(path = %path.display(), original = %original.display(), "ignoring a copy of another file");
                continue;
            }
            let invalid = |reason| FileError::Content { path: path.clone(), reason };
            let saved_path = self.saved_path(kind, name);
            let saved = review.and_then(|_| read(&saved_path).ok()).filter(ObjectText::is_intact);
            let body = accepted_body(&text, saved.as_ref().zip(review), &saved_path).map_err(invalid)?;
            objects.push(yaml::read(&body).map_err(invalid)?);
            if review.is_none() {
                continue;
            }
            // The next edit must be compared with the content that takes effect now.
            let is_saved = saved.as_ref().is_some_and(|saved| saved.body == body);
            if text.is_intact() {
                if !is_saved {
                    self.save_copy(kind, name, &body);
                }
            } else if text.checksum.is_some() || saved.is_some() {
                self.write(kind, &[(name, &body)], Readers::All, |body| Ok(body.clone()))?;
                self.save_copy(kind, name, &body);
                // Some tools drop comments, so the user may not have meant to confirm anything.
                let unreviewed = saved.zip(review).filter(|_| text.checksum.is_none() && !is_saved);
                match unreviewed.and_then(|(saved, review)| review(&saved.body, &body).err()) {
                    Some(reason) => {
                        warn!(path = %path.display(), "accepted a file without a checksum: {reason}")
                    }
                    None => info!(path = %path.display(), "accepted an edited file"),
                }
            }
        }
        Ok(objects)
    }
}

/// Returns the text that takes effect, or why the file is refused. A file without a checksum is trusted.
fn accepted_body(
    text: &ObjectText,
    saved: Option<(&ObjectText, Review<'_>)>,
    saved_path: &Path,
) -> Result<String, String> {
    if text.checksum.is_none() || text.is_intact() {
        return Ok(text.body.clone());
    }
    if let Some(original) = text.undo_formatting() {
        return Ok(original);
    }
    let confirm = "If the change is intended, remove its first line (#crc32c) and start again";
    // The copy is outdated if an earlier release has written the file since.
    match saved.filter(|(saved, _)| saved.checksum == text.checksum) {
        Some((saved, review)) => review(&saved.body, &text.body).map_err(|reason| {
            format!(
                "its checksum is wrong, and {reason}. {confirm}. The previous version is in {}",
                saved_path.display()
            )
        }),
        None => Err(format!(
            "its checksum is wrong, and there is no previous version to compare it with. {confirm}"
        )),
    }
}

/// Lists the objects' files. Skips hidden files, such as `._NAME` of macOS and `.#NAME` of Emacs.
pub(super) fn list(folder: &Path) -> Result<Vec<PathBuf>, FileError> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(failed("read", folder))?,
    };
    let mut paths = Vec::new();
    for entry in entries {
        let entry = entry.map_err(failed("read", folder))?;
        if entry.file_name().to_str().is_some_and(|name| name.ends_with(".yaml") && !name.starts_with('.')) {
            paths.push(entry.path());
        }
    }
    Ok(paths)
}

/// Returns the file that Milena writes this object to, if that is another file and it exists. A leftover such as
/// `orders copy.yaml` must not replace the current object.
fn original_of_copy(path: &Path, kind: &str, name: &str, text: &ObjectText) -> Option<PathBuf> {
    let body = &text.body;
    // Avoid parsing every file twice.
    if body.contains(&format!("\n  name: {name}\n")) || body.contains(&format!("\"name\": \"{name}\"")) {
        return None;
    }
    // Damage can turn a name into that of another object.
    let is_verified = text.is_intact() || text.undo_formatting().is_some();
    let object: Value = yaml::read(body).ok()?;
    let own = match ["/metadata/name", "/name", "/broker"].into_iter().find_map(|field| object.pointer(field))
    {
        Some(field) => field.as_str().map_or_else(|| field.to_string(), str::to_owned),
        // An object without a name is the only one of its kind.
        None if kind == "settings" => "brokers".to_owned(),
        None => "all".to_owned(),
    };
    let original = path.with_file_name(format!("{own}.yaml"));
    let is_copy = is_verified || (text.checksum.is_none() && name.contains(&own));
    (is_copy && !own.eq_ignore_ascii_case(name) && original.exists()).then_some(original)
}

fn read(path: &Path) -> Result<ObjectText, FileError> {
    let invalid = |reason: String| FileError::Content { path: path.to_owned(), reason };
    let size = fs::metadata(path).map_err(failed("read", path))?.len();
    if size > MAX_OBJECT_BYTES {
        return Err(invalid(format!("its size of {size} bytes exceeds the limit of {MAX_OBJECT_BYTES}")));
    }
    ObjectText::parse(fs::read(path).map_err(failed("read", path))?).map_err(invalid)
}
