//! `kafka-storage`. The broker formats its own directories, so `format` only saves its arguments for the
//! broker's startup.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};

use super::flags::{Flags, bracketed_pairs};
use crate::{
    CliResult,
    scram::{self, InitialCredential},
    state,
};

const OPTIONS: &str = "t= cluster-id= c= config= S= add-scram= g ignore-formatted s standalone N no-initial-controllers I= \
                       initial-controllers= r= release-version= f= feature=";

/// Runs the tool with these arguments.
pub(crate) fn run(words: &[String]) -> CliResult {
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
            let added = [flags.values("S"), flags.values("add-scram")].concat().into_iter().map(credential);
            let added = added.collect::<CliResult<Vec<_>>>()?;
            if !added.is_empty() {
                scram::save(added)?;
            }
            say!("The broker will format its directories at startup.");
        }
        _ => return Err("this image's script supports only the commands format and random-uuid".into()),
    }
    Ok(())
}

/// Parses `SCRAM-SHA-256=[name=alice,password=secret]`.
fn credential(text: &str) -> CliResult<InitialCredential> {
    let (mechanism, inner) = bracketed_pairs(text)?.pop().unwrap_or_default();
    let mechanism = mechanism.parse()?;
    let options = bracketed_pairs(&inner)?;
    let said = |name: &str| {
        options.iter().find(|(known, _)| known == name).map(|(_, value)| value.trim_matches('"'))
    };
    let both = said("name").zip(said("password"));
    let credential = both.and_then(|(name, password)| InitialCredential::new(mechanism, name, password));
    Ok(credential.ok_or("--add-scram must have the form SCRAM-SHA-256=[name=NAME,password=PASSWORD]")?)
}
