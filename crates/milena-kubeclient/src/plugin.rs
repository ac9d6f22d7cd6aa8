//! Credential plugins: programs that a kubeconfig names, and that print a token or a client certificate.
//!
//! <https://kubernetes.io/docs/reference/access-authn-authz/authentication/#client-go-credential-plugins>

use std::{
    io::{self, IsTerminal as _},
    path::PathBuf,
    process::{Command, Stdio},
};

use k8s_openapi::jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{Error, Identity, Secret, Token};

const VERSIONS: [&str; 2] = ["client.authentication.k8s.io/v1", "client.authentication.k8s.io/v1beta1"];

/// A user's `exec` in a kubeconfig.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Plugin {
    api_version: String,
    pub(crate) command: PathBuf,
    args: Option<Vec<String>>,
    env: Option<Vec<Variable>>,
    install_hint: Option<String>,
    interactive_mode: Option<String>,
    pub(crate) provide_cluster_info: Option<bool>,
    /// What the plugin is told of the cluster.
    #[serde(skip)]
    pub(crate) cluster: Option<Value>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Variable {
    name: String,
    value: String,
}

/// What a plugin has printed.
pub(crate) struct Credential {
    pub token: Token,
    pub identity: Option<Identity>,
    /// None: it is good until the API server refuses it.
    pub expires: Option<Timestamp>,
}

/// Arguments and variables may be secrets.
impl std::fmt::Debug for Plugin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.command.fmt(f)
    }
}

impl Plugin {
    /// Runs it, for as long as it takes: a person may have to log in. What it says on standard error is for that person.
    pub(crate) fn run(&self) -> Result<Credential, Error> {
        let failed = |problem| Error::Plugin { command: self.command.display().to_string(), problem };
        let printed = self.output(io::stdin().is_terminal()).map_err(failed)?;
        self.credential(&printed).map_err(failed)
    }

    fn output(&self, has_terminal: bool) -> Result<Vec<u8>, String> {
        if !VERSIONS.contains(&self.api_version.as_str()) {
            return Err(format!(
                "has apiVersion '{}', and only {} are known: let the tool of your cloud write the kubeconfig anew",
                self.api_version,
                VERSIONS.join(" and ")
            ));
        }
        let interactive = match self.interactive_mode.as_deref().unwrap_or_default() {
            "Never" => false,
            "IfAvailable" | "" => has_terminal,
            "Always" if has_terminal => true,
            "Always" => {
                return Err(
                    "needs a terminal (interactiveMode: Always), and standard input is none".to_owned()
                );
            }
            other => {
                return Err(format!("has interactiveMode '{other}'; allowed: Never, IfAvailable, Always"));
            }
        };
        let spec = match &self.cluster {
            Some(cluster) => json!({ "interactive": interactive, "cluster": cluster }),
            None => json!({ "interactive": interactive }),
        };
        let info = json!({ "apiVersion": self.api_version, "kind": "ExecCredential", "spec": spec });
        let output = Command::new(&self.command)
            .args(self.args.iter().flatten())
            .envs(self.env.iter().flatten().map(|variable| (&variable.name, &variable.value)))
            .env("KUBERNETES_EXEC_INFO", info.to_string())
            // Records that are piped to `milena produce` are not the plugin's to read.
            .stdin(if interactive { Stdio::inherit() } else { Stdio::null() })
            .stderr(Stdio::inherit())
            .output();
        match output {
            Ok(output) if output.status.success() => Ok(output.stdout),
            Ok(output) => Err(format!("has failed ({})", output.status)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let hint = self.install_hint.as_deref().map(str::trim).filter(|hint| !hint.is_empty());
                Err(format!("is not found. {}", hint.unwrap_or("Install it, or add its folder to PATH")))
            }
            Err(error) => Err(format!("cannot be started: {error}")),
        }
    }

    /// No message repeats what was printed: it may be a secret.
    fn credential(&self, printed: &[u8]) -> Result<Credential, String> {
        let answer: Value =
            serde_json::from_slice(printed).map_err(|_| "has printed no ExecCredential in JSON")?;
        let text = |path| answer.pointer(path).and_then(Value::as_str).filter(|text| !text.is_empty());
        if text("/apiVersion") != Some(&self.api_version) {
            return Err(format!(
                "does not answer in {}, which the kubeconfig names as its apiVersion",
                self.api_version
            ));
        }
        let identity = match (text("/status/clientCertificateData"), text("/status/clientKeyData")) {
            (Some(chain), Some(key)) => {
                Some(Identity { certificates: chain.into(), key: Secret(key.to_owned()) })
            }
            (None, None) => None,
            _ => return Err("has given only one of clientCertificateData and clientKeyData".to_owned()),
        };
        let token = match text("/status/token") {
            Some(token) => Token::Fixed(Secret(token.to_owned())),
            None if identity.is_some() => Token::None,
            None => return Err("has given neither a token nor a client certificate".to_owned()),
        };
        let expires = text("/status/expirationTimestamp").map(str::parse).transpose();
        let expires = expires.map_err(|_| "has given an expirationTimestamp that is no time of RFC 3339")?;
        Ok(Credential { token, identity, expires })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str, more: &str) -> Plugin {
        let text = format!("{{apiVersion: {}, command: sh, {more}}}", VERSIONS[0]);
        Plugin {
            args: Some(vec!["-c".to_owned(), script.to_owned()]),
            ..serde_yaml::from_str(&text).unwrap()
        }
    }

    #[test]
    fn a_plugin_is_told_whether_it_may_ask() {
        for (mode, has_terminal, told) in [
            ("Never", true, Some(false)),
            ("IfAvailable", true, Some(true)),
            ("null", true, Some(true)),
            ("IfAvailable", false, Some(false)),
            ("Always", true, Some(true)),
            ("Always", false, None),
            ("Sometimes", true, None),
        ] {
            let plugin = shell(r#"echo "$KUBERNETES_EXEC_INFO""#, &format!("interactiveMode: {mode}"));
            let info =
                plugin.output(has_terminal).ok().map(|info| serde_json::from_slice::<Value>(&info).unwrap());
            assert_eq!(info.map(|info| info["spec"]["interactive"] == true), told, "{mode} {has_terminal}");
        }
    }

    #[test]
    fn what_goes_wrong_is_named_without_secrets() {
        let prints = |status: &str| {
            shell(&format!(r#"echo '{{"apiVersion": "{}", "status": {status}}}'"#, VERSIONS[0]), "")
        };
        let missing = |more| Plugin { command: "no-such-plugin".into(), ..shell("", more) };
        for (plugin, says) in [
            (missing("installHint: Ask for it."), "no-such-plugin is not found. Ask for it."),
            (missing(""), "add its folder to PATH"),
            (Plugin { api_version: "client.authentication.k8s.io/v1alpha1".into(), ..shell("", "") }, "anew"),
            (
                Plugin { api_version: VERSIONS[1].into(), ..prints(r#"{"token": "s3cret"}"#) },
                "does not answer in",
            ),
            (shell("echo s3cret; exit 3", ""), "has failed (exit status: 3)"),
            (shell("echo s3cret", ""), "no ExecCredential"),
            (prints("{}"), "neither a token nor"),
            (prints(r#"{"clientKeyData": "s3cret"}"#), "only one of"),
            (prints(r#"{"token": "s3cret", "expirationTimestamp": "soon"}"#), "RFC 3339"),
        ] {
            let error = plugin.run().err().unwrap();
            let shown = format!("{error} {error:?} {plugin:?}");
            assert!(shown.contains(says) && !shown.contains("s3cret"), "{shown}");
        }
    }
}
