//! `milena schemas check` and `milena schemas register`

use std::{
    fs,
    path::{Path, PathBuf},
};

use milena_admin::{
    Error,
    schemas::{Policy, Registry, SchemaText, SubjectVersion},
};
use milena_schemas::{Level, describe_incompatibility, find_incompatibilities};
use serde::Serialize;
use serde_json::json;

use super::files::{Candidate, SchemaOptions, read_bytes, read_objects};
use crate::{
    CommandError, CommandResult,
    output::{Out, escape::shell_word},
};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// A subject and a schema file, or files and directories with KafkaSchema resources. Use - for standard
    /// input
    #[arg(required = true, value_name = "[SUBJECT] FILE")]
    words: Vec<String>,
    #[command(flatten)]
    options: SchemaOptions,
}

/// The result of checking one schema.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CheckResult {
    subject: String,
    /// The version under which the schema is already registered.
    registered_as: Option<i32>,
    is_new_subject: bool,
    is_taken: bool,
    /// Reasons why the registry would reject the schema.
    reasons: Vec<String>,
}

pub(crate) async fn run(args: Args, registry: &Registry, out: &mut Out) -> CommandResult {
    let mut candidates = match args.words.as_slice() {
        [subject, file] if is_subject(subject) => {
            let text = args.options.read_schema(registry, Path::new(file)).await?;
            vec![Candidate { subject: subject.clone(), text, level: None, normalize: args.options.normalize }]
        }
        places => read_paths(places)?,
    };
    let (mut pending, mut verdicts) = (Vec::new(), Vec::new());
    while !candidates.is_empty() {
        // Check referenced schemas before the schemas that reference them.
        let waits = |it: &Candidate| {
            it.text
                .references()
                .iter()
                .any(|used| candidates.iter().any(|other| other.subject == used.subject))
        };
        let next = candidates.iter().position(|it| !waits(it)).unwrap_or(0);
        verdicts.push(check_candidate(registry, candidates.remove(next), &mut pending).await?);
    }
    if out.writes_tables() {
        verdicts.iter().try_for_each(|verdict| out.message(&verdict.summary()))?;
    } else {
        out.value(&verdicts)?;
    }
    if verdicts.iter().all(|verdict| verdict.is_taken) { Ok(()) } else { Err(CommandError::CheckFailed) }
}

/// Returns true if the argument `word` is a subject rather than a path. A subject may look like a file name,
/// such as an imported `.proto`. Only `-`, directories and YAML or JSON manifests count as paths.
fn is_subject(word: &str) -> bool {
    word != "-" && !is_manifest(Path::new(word)) && !Path::new(word).is_dir()
}

fn is_manifest(file: &Path) -> bool {
    let ending = file.extension().and_then(|ending| ending.to_str());
    matches!(ending, Some("yaml" | "yml")) || (ending == Some("json") && file.exists())
}

fn read_paths(places: &[String]) -> Result<Vec<Candidate>, CommandError> {
    const ADVICE: &str = "To check a plain schema file, pass its subject: milena schemas check SUBJECT FILE";
    let mut candidates = Vec::new();
    for place in places.iter().map(PathBuf::from) {
        let mut files: Vec<PathBuf> = match fs::read_dir(&place) {
            Ok(entries) => {
                entries.flatten().map(|entry| entry.path()).filter(|file| is_manifest(file)).collect()
            }
            Err(_) => vec![place],
        };
        files.sort_unstable();
        for file in files {
            let text = milena_text::yaml::decode(&read_bytes(&file)?);
            let text = text.map_err(|error| CommandError::new(error).context(file.display()))?;
            let objects = read_objects(&text).map_err(|why| match is_manifest(&file) {
                true => CommandError::new(why),
                false => CommandError::new_with_advice(why, ADVICE),
            });
            candidates.extend(objects.map_err(|stop| stop.context(file.display()))?);
        }
    }
    if candidates.is_empty() {
        return Err(CommandError::new_with_advice(
            format!("there is no KafkaSchema in {}", places.join(", ")),
            ADVICE,
        ));
    }
    Ok(candidates)
}

/// Checks whether the registry would accept one schema. `pending` holds the versions that the schemas checked
/// earlier would create. If this schema is accepted, its version is appended.
async fn check_candidate(
    registry: &Registry,
    mut it: Candidate,
    pending: &mut Vec<SubjectVersion>,
) -> Result<CheckResult, CommandError> {
    let latest = registry.find_version(&it.subject, None).await?;
    let mut verdict = CheckResult {
        subject: it.subject.clone(),
        registered_as: None,
        is_new_subject: latest.is_none(),
        is_taken: false,
        reasons: Vec::new(),
    };
    match find_reasons(registry, &mut it, pending, &mut verdict).await {
        Ok(()) => {}
        Err(Error::Registry { status: 422, message, .. }) => verdict.reasons.push(message),
        Err(error @ (Error::Malformed { .. } | Error::Missing(_))) => verdict.reasons.push(error.to_string()),
        Err(error) => return Err(error.into()),
    }
    verdict.is_taken = verdict.reasons.is_empty();
    if verdict.is_taken && verdict.registered_as.is_none() {
        let version = latest.map_or(1, |latest| latest.version.saturating_add(1));
        pending.push(SubjectVersion { subject: it.subject, version, id: 0, guid: None, text: it.text });
    }
    Ok(verdict)
}

async fn find_reasons(
    registry: &Registry,
    it: &mut Candidate,
    pending: &[SubjectVersion],
    verdict: &mut CheckResult,
) -> milena_admin::Result<()> {
    let mut waits_for_others = false;
    for reference in it.text.references.iter_mut().flatten() {
        let is_meant = |other: &&SubjectVersion| {
            other.subject == reference.subject && [-1, other.version].contains(&reference.version)
        };
        reference.version = match pending.iter().rfind(is_meant) {
            Some(other) => {
                waits_for_others = true;
                other.version
            }
            None => registry.version(&reference.subject, Some(reference.version)).await?.version,
        };
    }
    if verdict.is_new_subject {
        return registry.parse(&it.subject, &it.text, pending).await.map(drop);
    }
    if !waits_for_others {
        verdict.registered_as =
            registry.look_up(&it.subject, &it.text, it.normalize).await?.map(|it| it.version);
        if verdict.registered_as.is_some() {
            return Ok(());
        }
    }
    let level_now = Level::from_name(&registry.policy(Policy::Compatibility, Some(&it.subject)).await?.value);
    if !waits_for_others && it.level.is_none_or(|level| Some(level) == level_now) {
        match registry.incompatibilities(&it.subject, &it.text, it.normalize).await {
            // Fall back to the local check below, because the Karapace registry can only check against a
            // single version.
            Err(Error::Registry { status: 404 | 405, .. }) => {}
            reasons => return reasons.map(|reasons| verdict.reasons = reasons),
        }
    }
    verdict.reasons =
        check_locally(registry, it, it.level.or(level_now).unwrap_or_default(), pending).await?;
    Ok(())
}

/// Checks compatibility in this process instead of asking the registry. This is needed if the manifest
/// changes the subject's compatibility level, or if the schema refers to schemas that are not registered yet.
async fn check_locally(
    registry: &Registry,
    it: &Candidate,
    level: Level,
    pending: &[SubjectVersion],
) -> milena_admin::Result<Vec<String>> {
    let new = registry.parse(&it.subject, &it.text, pending).await?;
    let numbers = registry.version_numbers(&it.subject, false).await?;
    let passed_over = if level.is_transitive() { 0 } else { numbers.len().saturating_sub(1) };
    let mut earlier = Vec::new();
    for number in numbers.into_iter().skip(passed_over) {
        let version = registry.version(&it.subject, Some(number)).await?;
        earlier.push((number, registry.parse(&it.subject, &version.text, &[]).await?));
    }
    let earlier: Vec<_> = earlier.iter().map(|(number, schema)| (*number, schema)).collect();
    Ok(find_incompatibilities(level, &new, &earlier)
        .iter()
        .filter_map(|it| describe_incompatibility(it))
        .collect())
}

impl CheckResult {
    fn summary(&self) -> String {
        let words = match self.registered_as {
            _ if !self.is_taken => format!("would be rejected:{}", listed(&self.reasons)),
            Some(version) => format!("unchanged: already registered as version {version}"),
            None if self.is_new_subject => "is new".to_owned(),
            None => "is compatible".to_owned(),
        };
        format!("subject/{} {words}", self.subject)
    }
}

fn listed(reasons: &[String]) -> String {
    reasons.iter().flat_map(|reason| ["\n  - ", reason]).collect()
}

pub(crate) async fn register(
    registry: &Registry,
    subject: &str,
    text: &SchemaText,
    normalize: bool,
    out: &mut Out,
) -> CommandResult {
    let about = |error: Error| CommandError::from(error).context(format_args!("subject {subject}"));
    let before = registry.look_up(subject, text, normalize).await.map_err(about)?;
    let id = match registry.register(subject, text, normalize).await {
        Ok(id) => id,
        Err(error @ Error::Registry { status: 409, .. }) => {
            let reasons = registry.incompatibilities(subject, text, normalize).await.unwrap_or_default();
            if reasons.is_empty() {
                return Err(about(error));
            }
            return Err(CommandError::new_with_advice(
                format!("the schema is incompatible with subject {subject}:{}", listed(&reasons)),
                format!(
                    "Use `milena schemas compatibility {}` to show or change the compatibility level.",
                    shell_word(subject)
                ),
            ));
        }
        Err(error) => return Err(about(error)),
    };
    // Look up the new version's number, but tolerate a failure. The lookup may reach another instance of the
    // registry that has not seen the version yet.
    let version = registry.look_up(subject, text, normalize).await.ok().flatten().map(|it| it.version);
    if !out.writes_tables() {
        return Ok(out.value(&json!({ "subject": subject, "version": version, "id": id }))?);
    }
    let version = version.map(|version| format!("version {version}, ")).unwrap_or_default();
    let done = if before.is_some() { "unchanged" } else { "registered" };
    Ok(out.message(&format!("subject/{subject} {done}: {version}id {id}"))?)
}
