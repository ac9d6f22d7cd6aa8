//! Generates `crds/*.yaml`, the chart's copies of those files, and the reference pages. With `--check`, only
//! reports outdated files.

mod annotations;
mod conditions;
mod reference;

use std::{
    error::Error,
    path::{Path, PathBuf},
    process::ExitCode,
};

use milena_crds::{configs, rules};

/// Returns the path and content of each generated file. The chart has its own CRD copies because Helm cannot
/// read outside it.
fn generated() -> Result<Vec<(PathBuf, String)>, Box<dyn Error>> {
    let crds = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut files = vec![(crds.join("../docs/reference/configuration.md"), configs::settings_page())];
    let mut values = Vec::new();
    for definition in rules::definitions() {
        let name = format!("{}.yaml", definition.spec.names.plural);
        // Converting to a JSON value sorts the keys.
        let value = serde_json::to_value(&definition)?;
        let yaml = serde_yaml::to_string(&value)?;
        let head = "# Generated from crds/src by `cargo run -p milena-crds --bin gen`; do not edit.\n";
        let text = format!("{head}{yaml}");
        files.push((crds.join("../charts/milena/files/crds").join(&name), text.clone()));
        files.push((crds.join(name), text));
        values.push(value);
    }
    files.push((crds.join("../docs/reference/crds.md"), reference::page(&values)));
    files.push((crds.join("../docs/reference/conditions.md"), conditions::page()));
    files.push((crds.join("../docs/reference/annotations.md"), annotations::page()));
    Ok(files)
}

fn main() -> ExitCode {
    let check = match std::env::args().nth(1).as_deref() {
        None => false,
        Some("--check") => true,
        Some(other) => {
            eprintln!("gen: unknown argument {other}; allowed: --check");
            return ExitCode::from(2);
        }
    };
    let files = match generated() {
        Ok(files) => files,
        Err(error) => {
            eprintln!("gen: {error}");
            return ExitCode::FAILURE;
        }
    };
    let mut good = true;
    for (path, text) in files {
        if check {
            if std::fs::read_to_string(&path).is_ok_and(|found| found == text) {
                continue;
            }
            eprintln!("{} is out of date: run `cargo run -p milena-crds --bin gen`", path.display());
            good = false;
        } else if let Err(error) = std::fs::write(&path, text) {
            eprintln!("{}: {error}", path.display());
            good = false;
        }
    }
    if good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
