//! Renders the command tree as the Markdown of `docs/reference/cli.md`.
//!
//! To regenerate the page, run `MILENA_UPDATE_DOCS=1 cargo test -p milena --lib reference`.

use clap::{Arg, Command};

const HEADER: &str = "\
# Command-line reference

<!-- Generated from the --help texts. To update: MILENA_UPDATE_DOCS=1 cargo test -p milena --lib reference -->

This page lists every command and option of `milena`. The options of `milena` itself apply to all commands.
";

/// Returns one section for `command` and for each of its subcommands, in declaration order. Hidden commands,
/// arguments and aliases are left out. The result does not depend on the terminal or the environment.
pub(crate) fn markdown(command: &Command) -> String {
    let mut command = command.clone().disable_help_subcommand(true);
    // `build` gives each subcommand its full name, such as `milena topics create`, for its usage line.
    command.build();
    let mut blocks = Vec::new();
    add_section(&mut command, &[], &mut blocks);
    format!("{HEADER}\n{}\n", blocks.join("\n\n"))
}

/// Appends the Markdown blocks of `command` and its subcommands. `parents` holds the names of the commands above it.
fn add_section(command: &mut Command, parents: &[String], blocks: &mut Vec<String>) {
    let path = [parents, &[command.get_name().to_owned()]].concat();
    blocks.push(format!("{} {}", "#".repeat(path.len().max(2)), path.join(" ")));
    blocks.extend(command.get_about().map(|about| format!("{}.", escape(&about.to_string()))));
    let aliases: Vec<String> = command.get_visible_aliases().map(|alias| format!("`{alias}`")).collect();
    if !aliases.is_empty() {
        blocks.push(format!("Aliases: {}", aliases.join(", ")));
    }
    blocks.push(code_block(&command.render_usage().to_string()));

    let is_inherited = |arg: &Arg| arg.is_global_set() && !parents.is_empty();
    let arguments = command
        .get_arguments()
        .filter(|arg| !arg.is_hide_set() && !is_inherited(arg) && arg.get_id() != "help")
        .map(|arg| (spellings(arg), description(arg)));
    blocks.extend(table("Argument", arguments));

    let subcommands = command.get_subcommands().filter(|sub| !sub.is_hide_set()).map(|sub| {
        let link = format!("[`{name}`](#{}-{name})", path.join("-"), name = sub.get_name());
        (link, escape(&sub.get_about().map(ToString::to_string).unwrap_or_default()))
    });
    blocks.extend(table("Command", subcommands));
    blocks.extend(command.get_after_help().map(|examples| code_block(&examples.to_string())));

    for subcommand in command.get_subcommands_mut().filter(|sub| !sub.is_hide_set()) {
        add_section(subcommand, &path, blocks);
    }
}

/// Returns the visible spellings of an argument, such as `-b, --bootstrap-server <HOST:PORT>`.
fn spellings(arg: &Arg) -> String {
    let short = arg.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    let aliases = arg.get_visible_aliases().into_iter().flatten().map(|alias| format!(", `--{alias}`"));
    format!("`{short}{arg}`{}", aliases.collect::<String>())
}

/// Returns the help text of an argument, followed by its possible values, default and environment variable.
fn description(arg: &Arg) -> String {
    let mut text = arg.get_help().map(ToString::to_string).unwrap_or_default();
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values();
        let values: Vec<&str> =
            values.iter().filter(|it| !it.is_hide_set()).map(|it| it.get_name()).collect();
        if !values.is_empty() && !arg.is_hide_possible_values_set() {
            text += &format!(" [possible values: {}]", values.join(", "));
        }
        if let Some(default) = arg.get_default_values().first().filter(|_| !arg.is_hide_default_value_set()) {
            text += &format!(" [default: {}]", default.display());
        }
    }
    if let Some(variable) = arg.get_env() {
        text += &format!(" [env: {}]", variable.display());
    }
    escape(&text)
}

/// Returns a table of names and descriptions, or `None` if there are no rows.
fn table(title: &str, rows: impl Iterator<Item = (String, String)>) -> Option<String> {
    let cell = |text: String| text.replace('|', "\\|");
    let rows: String = rows.map(|(name, text)| format!("\n| {} | {} |", cell(name), cell(text))).collect();
    (!rows.is_empty()).then(|| format!("| {title} | Description |\n|---|---|{rows}"))
}

fn code_block(text: &str) -> String {
    format!("```text\n{}\n```", text.trim_end())
}

/// Escapes the characters that Markdown would interpret in a help text.
fn escape(text: &str) -> String {
    text.replace('\\', "\\\\").replace('*', "\\*").replace('<', "\\<").replace('~', "\\~")
}

#[cfg(test)]
mod tests {
    use std::{env, fs, path::Path};

    use clap::CommandFactory as _;

    use crate::args::Args;

    #[test]
    fn reference_page_is_up_to_date() {
        let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/cli.md");
        let expected = super::markdown(&Args::command());
        if env::var_os("MILENA_UPDATE_DOCS").is_some_and(|value| value == "1") {
            fs::create_dir_all(page.parent().unwrap()).unwrap();
            fs::write(&page, &expected).unwrap();
        }
        assert!(
            fs::read_to_string(&page).is_ok_and(|actual| actual == expected),
            "docs/reference/cli.md is out of date; run `MILENA_UPDATE_DOCS=1 cargo test -p milena --lib reference`"
        );
    }
}
