//! `milena convert`, which converts Strimzi resources and Kafka properties files to Milena's custom
//! resources.

use std::{
    fs::{self, File},
    io::{self, IsTerminal as _, Read, Write as _},
    path::{Path, PathBuf},
};

use milena_convert::{Converted, Input, Options, convert, yaml};
use serde_json::{Value, json};

use crate::{
    CommandError, CommandResult,
    args::{Connect, Output},
    output::{Out, count, escape},
};

pub(crate) const EXAMPLES: &str = "\
Examples:
  kubectl get kafka,kafkanodepools,kafkatopics.kafka.strimzi.io,kafkausers.kafka.strimzi.io,secrets -o yaml \\
    | milena convert > milena.yaml
  milena convert strimzi/ --cluster demo -n kafka        set the KafkaCluster's name and namespace
  milena convert server.properties -b old-kafka:9092     set the mirror's source address
  milena convert mm2.properties
  milena convert -b pkc-1.confluent.cloud:9092 --command-config client.properties --cluster demo

This command contacts no cluster and changes nothing. It prints the resources, including the Secrets
that they need, to standard output, and lists every omitted field on standard error.
--command-config and -X set how the mirror authenticates with the source.";

/// Maximum size of an input file, in bytes.
const MAX_FILE_BYTES: u64 = 256 << 20;
/// Extensions of the files that are read from a directory.
const FILE_EXTENSIONS: &[&str] = &["yaml", "yml", "json", "properties"];

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Strimzi YAML, server.properties or mm2.properties: files, directories or - [default: standard input]
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Same as FILE. Accepted for compatibility with kubectl
    #[arg(short = 'f', long = "filename", value_name = "FILE", hide = true)]
    named: Vec<PathBuf>,
    /// Strimzi KafkaUser that the mirror authenticates as [default: a super user, otherwise milena-mirror]
    #[arg(long, value_name = "USER")]
    user: Option<String>,
}

pub(crate) fn run(args: &Args, connect: &Connect, out: &mut Out) -> CommandResult {
    let mut client =
        connect.command_config.iter().map(|file| read_file(file)).collect::<Result<Vec<_>, _>>()?;
    let line = |(name, value): &(String, String)| {
        format!("{name}={}\n", value.replace('\\', "\\\\").replace('\n', "\\n"))
    };
    client.push(Input {
        name: "-X".to_owned(),
        bytes: connect.properties.iter().map(line).collect::<String>().into(),
    });
    let options = Options {
        cluster: connect.cluster.clone(),
        namespace: connect.namespace.clone(),
        source: connect.bootstrap_server.clone(),
        client,
        login: args.user.clone(),
        read_file: Some(|path| {
            Some(read_file(Some(Path::new(path)).filter(|path| path.is_file())?).ok()?.bytes)
        }),
    };
    let mut inputs = Vec::new();
    for path in args.files.iter().chain(&args.named) {
        read_path(path, &mut inputs)?;
    }
    if args.files.is_empty() && args.named.is_empty() && !io::stdin().is_terminal() {
        read_path(Path::new("-"), &mut inputs)?;
    }
    let Converted { objects, notes } = convert(&inputs, &options).map_err(CommandError::new)?;
    print(&objects, out)?;
    out.flush()?;
    notes.iter().for_each(|note| eprintln!("{}", escape::line(&note.to_string())));
    if objects.is_empty() {
        let advice = "Pass Strimzi YAML, server.properties or mm2.properties. Run `milena convert --help` for examples.";
        return Err(CommandError::new_with_advice("there is nothing to convert", advice));
    }
    let left_out = notes.iter().filter(|note| note.is_left_out).count();
    let has_secrets = objects.iter().any(|object| object.get("kind").is_some_and(|kind| kind == "Secret"));
    let secrets = if has_secrets { " The output contains Secrets; do not commit it to Git." } else { "" };
    eprintln!("{}, {} omitted.{secrets}", count(objects.len(), "object"), count(left_out, "field"));
    Ok(())
}

fn print(objects: &[Value], out: &mut Out) -> io::Result<()> {
    match out.format() {
        Output::Json if objects.is_empty() => Ok(()),
        Output::Json => out.value(&json!({ "apiVersion": "v1", "kind": "List", "items": objects })),
        Output::Name => objects.iter().try_for_each(|object| {
            let text = |field| object.pointer(field).and_then(Value::as_str).unwrap_or_default();
            out.message(&format!("{}/{}", text("/kind").to_lowercase(), text("/metadata/name")))
        }),
        _ => out.write_all(yaml(objects).as_bytes()),
    }
}

/// Reads a file, standard input, or a directory recursively.
fn read_path(path: &Path, inputs: &mut Vec<Input>) -> CommandResult {
    if path == Path::new("-") {
        inputs.push(read("standard input".to_owned(), Ok(io::stdin().lock()))?);
        return Ok(());
    }
    if !path.is_dir() {
        inputs.push(read_file(path)?);
        return Ok(());
    }
    let entries = fs::read_dir(path).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut entries: Vec<PathBuf> =
        entries.map_err(|error| CommandError::new(format!("{}: {error}", path.display())))?;
    entries.sort();
    for entry in entries {
        let is_hidden = entry.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        let is_read = entry
            .extension()
            .is_some_and(|ending| FILE_EXTENSIONS.iter().any(|known| ending.eq_ignore_ascii_case(known)));
        // Skip symlinked directories, which could form a cycle.
        if !is_hidden && (if entry.is_dir() { !entry.is_symlink() } else { is_read }) {
            read_path(&entry, inputs)?;
        }
    }
    Ok(())
}

fn read_file(path: &Path) -> Result<Input, CommandError> {
    read(path.display().to_string(), File::open(path))
}

fn read(name: String, from: io::Result<impl Read>) -> Result<Input, CommandError> {
    let mut bytes = Vec::new();
    match from.and_then(|from| from.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)) {
        Ok(length) if length as u64 <= MAX_FILE_BYTES => Ok(Input { name, bytes }),
        Ok(_) => {
            Err(CommandError::new(format!("{name} exceeds the size limit of {} MiB", MAX_FILE_BYTES >> 20)))
        }
        Err(error) => Err(CommandError::new(format!("{name} cannot be read: {error}"))),
    }
}
