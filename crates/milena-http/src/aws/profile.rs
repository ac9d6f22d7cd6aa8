//! Reads a profile from AWS's shared `config` and `credentials` files.

use std::collections::BTreeMap;

use milena_text::Text;

/// Returns the profile's properties, or `None` if neither file has it. The credentials file takes precedence.
pub(crate) fn find(
    name: &str,
    config: &Text,
    credentials: &Text,
) -> Result<Option<BTreeMap<String, String>>, String> {
    let mut profile: Option<BTreeMap<_, _>> = None;
    for (text, is_config) in [(config, true), (credentials, false)] {
        let mut section = None;
        for (line, number) in text.lossy().lines().map(without_comment).zip(1..) {
            let file = if is_config { "config" } else { "credentials" };
            text.check(line, number).map_err(|error| format!("the AWS {file} file, {error}"))?;
            if let Some((title, _)) = line.strip_prefix('[').and_then(|line| line.split_once(']')) {
                let is_selected = match title.trim().strip_prefix("profile ") {
                    Some(title) => is_config && title.trim() == name,
                    None => title.trim() == name && (!is_config || name == "default"),
                };
                section = if is_selected { Some(profile.get_or_insert_default()) } else { None };
            } else if let (Some(section), Some((key, value))) = (&mut section, line.split_once('='))
                && !value.is_empty()
            {
                section.insert(key.trim().to_ascii_lowercase(), value.trim().to_owned());
            }
        }
    }
    Ok(profile)
}

fn without_comment(line: &str) -> &str {
    if line.trim_start().starts_with(['#', ';']) {
        return "";
    }
    [" #", " ;", "\t#", "\t;"]
        .iter()
        .fold(line, |line, mark| line.split_once(mark).map_or(line, |(text, _)| text))
        .trim()
}
