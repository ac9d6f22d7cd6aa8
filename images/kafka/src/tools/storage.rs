//! `kafka-storage`. The broker formats its directories itself: what is said here is kept for its start.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};

use super::flags::{Flags, bracketed_pairs};
use crate::{Done, state};

const OPTIONS: &str = "t= cluster-id= c= config= S= add-scram= g ignore-formatted s standalone N no-initial-controllers I= \
                       initial-controllers= r= release-version= f= feature=";

/// Does what the words say.
pub fn run(words: &[String]) -> Done {
    let flags = Flags::parse(words, OPTIONS)?;
    match flags.others.first().map(String::as_str) {
        Some("random-uuid") => {
            // Tools would take an id that begins with a dash for an option.
            let id = rand::random::<u128>() >> 1;
            say!("{}", URL_SAFE_NO_PAD.encode(id.to_be_bytes()));
        }
        Some("format") => {
            if let Some(id) = flags.value("t").or(flags.value("cluster-id")) {
                state::write(state::CLUSTER_ID, id)?;
            }
            let users = [flags.values("S"), flags.values("add-scram")].concat().into_iter().map(user);
            let users = users.collect::<Done<String>>()?;
            if !users.is_empty() {
                state::write(state::SCRAM_USERS, &users)?;
            }
            say!("Formatting is left to the broker's start.");
        }
        _ => return Err("this image's script has the commands format and random-uuid".into()),
    }
    Ok(())
}

/// The line of the user in `SCRAM-SHA-256=[name=alice,password=secret]`.
fn user(text: &str) -> Done<String> {
    let (_, inner) = bracketed_pairs(text)?.pop().unwrap_or_default();
    let options = bracketed_pairs(&inner)?;
    let said = |name: &str| {
        options.iter().find(|(known, _)| known == name).map(|(_, value)| value.trim_matches('"'))
    };
    let both = said("name").zip(said("password")).filter(|(name, _)| !name.contains('='));
    let (name, password) =
        both.ok_or("--add-scram takes SCRAM-SHA-256=[name=NAME,password=PASSWORD] here")?;
    Ok(format!("{name}={password}\n"))
}
