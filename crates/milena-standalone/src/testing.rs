//! Fixtures for the tests of this crate and of the crates that build on it.
#![allow(clippy::unwrap_used)]

use std::{path::Path, sync::Arc};

use uuid::Uuid;

use crate::{Standalone, files::ObjectFiles};

/// Opens a control plane whose state is in `folder`.
pub fn cluster(folder: &Path) -> Arc<Standalone> {
    let objects = ObjectFiles::open(folder.join("objects")).unwrap();
    Arc::new(Standalone::open(objects, Uuid::max(), false).unwrap())
}
