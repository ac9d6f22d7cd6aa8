//! `kafka-storage`. The broker formats its own directories, so `format` only saves its arguments for the
//! broker's startup.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};

use super::flags::{Flags, bracketed_pairs};
use crate::{CliResult, state};

const OPTIONS: &str = "t= cluster-id= c= config= S= add-scram= g ignore-formatted s standalone N no-initial-controllers I= \
                       initial-controllers= r= release-version= f= feature=";

/// Runs the tool with these arguments.
pub fn run(words: &[String]) -> CliResult {
    let flags = Flags::parse(words, OPTIONS)?;
    match flags.others.first().map(String::as_str) {
        Some("random-uuid") => {
            // Clear the top bit so that the ID cannot start with a dash, which tools would parse as an
            // option.
            let id = rand::random::<u128>() >> 1;
            say!("{}", URL_SAFE_NO_PAD.encode(id.to_be_bytes()));
        }
        Some("format") => {
            if let Some(id) = flags.value("t").or(flags.value("cluster-id")) {
                state::write(state::CLUSTER_ID, id)?;
            }
            let users = [flags.values("S"), flags.values("add-scram")].concat().into_iter().map(user);
            let users = users.collect::<CliResult<String>>()?;
            if !users.is_empty() {
                state::write(state::SCRAM_USERS, &users)?;
            }
            say!("The broker will format its directories at startup.");
        }
        _ => return Err("this image's script supports only the commands format and random-uuid".into()),
    }
    Ok(())
}

/// Converts `SCRAM-SHA-256=[name=alice,password=secret]` to a `NAME=PASSWORD` line.
fn user(text: &str) -> CliResult<String> {
    let (_, inner) = bracketed_pairs(text)?.pop().unwrap_or_default();
    let options = bracketed_pairs(&inner)?;
    let said = |name: &str| {
        options.iter().find(|(known, _)| known == name).map(|(_, value)| value.trim_matches('"'))
    };
    let both = said("name").zip(said("password")).filter(|(name, _)| !name.contains('='));
    let (name, password) =
        both.ok_or("--add-scram must have the form SCRAM-SHA-256=[name=NAME,password=PASSWORD]")?;
    Ok(format!("{name}={password}\n"))
}
