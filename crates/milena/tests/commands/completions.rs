//! Tests for shell completion of topic and group names.

use std::{path::Path, process::Command};

use super::{Broker, run_ok};

/// A script that simulates pressing Tab after `$LINE` in bash, and prints the completions.
const PRESS_TAB: &str = r#"
# The Bash 3.2 of macOS cannot source a pipe.
eval "$(milena completions bash)"
COMP_LINE=$LINE COMP_POINT=${#LINE}
read -ra COMP_WORDS <<< "$LINE"
[[ $LINE == *' ' ]] && COMP_WORDS+=('')
COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
_milena_with_names milena "${COMP_WORDS[COMP_CWORD]}" "${COMP_WORDS[COMP_CWORD - 1]}"
echo "${COMPREPLY[@]}"
"#;

#[test]
fn bash_completes_names_from_the_cluster() {
    let broker = Broker::start(1, &[]);
    run_ok(&broker, &["topics", "create", "orders", "other", "-p", "1"], "");
    for group in ["billing", "x $(echo ran)", "shop:eu"] {
        run_ok(&broker, &["groups", "reset", group, "--topic", "orders", "--to", "0", "--yes"], "");
    }
    let folder = Path::new(env!("CARGO_BIN_EXE_milena")).parent().unwrap();
    let path = format!("{}:{}", folder.display(), std::env::var("PATH").unwrap());
    for (typed, expected) in [
        ("consume or", "orders"),
        ("produce ", "orders other"),
        ("topics describe ot", "other"),
        ("describe topic ot", "other"),
        ("groups describe b", "billing"),
        ("groups describe x", r"x\ \$\(echo\ ran\)"),
        ("groups describe shop:", "eu"),
        ("groups reset billing --topic or", "orders"),
        ("groups reset --topic orders b", "billing"),
        ("configs topic/or", "topic/orders"),
        ("config topic/or", "topic/orders"),
        ("consume orders --key or", ""),
        ("cons", "consume"),
    ] {
        let line = format!("milena -b {} {typed}", broker.address());
        let output = Command::new("bash")
            .args(["-c", PRESS_TAB])
            .env("PATH", &path)
            .env("LINE", line)
            .output()
            .unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stderr), "", "{typed}");
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), expected, "{typed}");
    }
}

#[test]
fn zsh_and_fish_complete_names() {
    let broker = Broker::start(1, &[]);
    run_ok(&broker, &["topics", "create", "orders"], "");
    for (shell, call) in [("zsh", "_milena() {\n    _milena_names\n"), ("fish", "(__milena_names)")] {
        assert!(run_ok(&broker, &["completions", shell], "").contains(call), "{shell}");
        assert_eq!(run_ok(&broker, &["completions", shell, "--", "milena", "consume"], ""), "orders\n");
    }
    assert!(run_ok(&broker, &["completions", "zsh", "--", "milena", "topics"], "").starts_with("describe\n"));
}
