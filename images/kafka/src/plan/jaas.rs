//! Extracts users from a JAAS configuration, which is either a file with sections or a `sasl.jaas.config`
//! value.

use std::{collections::BTreeMap, iter::Peekable, mem, str::Chars};

const FILE_OPTION: &str = "-Djava.security.auth.login.config=";

/// A login module's class name and options.
type Module = (String, BTreeMap<String, String>);

enum Token {
    Word(String),
    Sign(char),
}

/// Returns the JAAS file named by the JVM options in `KAFKA_OPTS`.
pub(crate) fn file_in(options: &str) -> Option<&str> {
    let mut words = options.split_whitespace().map(|option| option.trim_matches(['"', '\'']));
    words.find_map(|option| option.strip_prefix(FILE_OPTION)).map(|file| file.trim_start_matches('='))
}

/// Returns the names and passwords of the users that a broker accepts.
pub(crate) fn users(content: impl AsRef<[u8]>) -> Result<Vec<(String, String)>, String> {
    Ok(modules(content.as_ref(), "KafkaServer")?.iter().flat_map(users_of).collect())
}

/// Returns a client's user name and password.
pub(crate) fn client_login(content: impl AsRef<[u8]>) -> Result<Option<(String, String)>, String> {
    Ok(modules(content.as_ref(), "KafkaClient")?.iter().find_map(own_login))
}

/// Returns the login modules in the sections whose names end with `section`. Errors never quote the input,
/// which may contain a password anywhere.
fn modules(content: &[u8], section: &str) -> Result<Vec<Module>, String> {
    let text = milena_text::decode(content);
    let mut letters = text.lossy().chars().peekable();
    let mut next_token = || {
        let token = token(&mut letters)?;
        if let Some(Token::Word(word)) = &token {
            text.check(word, 1).map_err(|error| error.to_string())?;
        }
        Ok::<_, String>(token)
    };
    let (mut modules, mut words, mut options) = (Vec::new(), Vec::<String>::new(), BTreeMap::new());
    let mut is_wanted = true;
    loop {
        match next_token()? {
            Some(Token::Word(word)) => words.push(word),
            Some(Token::Sign('=')) => match (words.pop(), next_token()?) {
                (Some(name), Some(Token::Word(value))) => drop(options.insert(name, value)),
                _ => return Err("expected an option such as user_alice=\"secret\"".to_owned()),
            },
            Some(Token::Sign('{')) => is_wanted = words.drain(..).any(|name| name.ends_with(section)),
            end => {
                let module = (words.drain(..).next().unwrap_or_default(), mem::take(&mut options));
                modules.extend(is_wanted.then_some(module));
                if end.is_none() {
                    return Ok(modules);
                }
            }
        }
    }
}

fn own_login((_, options): &Module) -> Option<(String, String)> {
    options.get("username").cloned().zip(options.get("password").cloned())
}

fn users_of(module @ (class, options): &Module) -> Vec<(String, String)> {
    if class.ends_with("ScramLoginModule") {
        // A `ScramLoginModule` entry has no user list, only the name and password that brokers use with each
        // other. That user must exist for the cluster to work, so return it.
        return own_login(module).into_iter().collect();
    }
    let named = options
        .iter()
        .filter_map(|(name, password)| Some((name.strip_prefix("user_")?.to_owned(), password.clone())));
    named.filter(|_| class.ends_with("PlainLoginModule")).collect()
}

fn token(letters: &mut Peekable<Chars<'_>>) -> Result<Option<Token>, &'static str> {
    while let Some(letter) = letters.next() {
        match letter {
            '/' if letters.next_if_eq(&'/').is_some() => {
                while letters.next_if(|letter| *letter != '\n').is_some() {}
            }
            '/' if letters.next_if_eq(&'*').is_some() => {
                while letters.next().is_some_and(|letter| letter != '*' || letters.next_if_eq(&'/').is_none())
                {
                }
            }
            '=' | ';' | '{' | '}' => return Ok(Some(Token::Sign(letter))),
            '"' | '\'' => {
                return quoted(letters, letter)
                    .map(|word| Some(Token::Word(word)))
                    .ok_or("unterminated quoted string");
            }
            // Skip backslashes, which are line continuations in a properties file.
            letter if letter.is_whitespace() || letter == '\\' => {}
            letter => {
                let mut word = String::from(letter);
                word.extend(std::iter::from_fn(|| {
                    letters.next_if(|next| !next.is_whitespace() && !"=;{}\"'".contains(*next))
                }));
                return Ok(Some(Token::Word(word)));
            }
        }
    }
    Ok(None)
}

fn quoted(letters: &mut Peekable<Chars<'_>>, quote: char) -> Option<String> {
    let mut word = String::new();
    loop {
        match letters.next()? {
            '\\' => word.push(letters.next()?),
            letter if letter == quote => return Some(word),
            letter => word.push(letter),
        }
    }
}
