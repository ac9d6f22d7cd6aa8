//! Authentication to a real API server through an exec credential plugin.

use std::{
    fs,
    os::unix::{fs::PermissionsExt as _, process::CommandExt as _},
    process::Command,
};

use k8s_openapi::api::core::v1::ServiceAccount;
use kube::api::{DeleteParams, ObjectMeta, PostParams};
use milena_kubeclient::Access;
use serde_json::{Value, json};

use crate::scene::{Scene, wait_for};

const VERSION: &str = "client.authentication.k8s.io/v1beta1";
/// A plugin that logs its input and prints the token in the file `$1`.
const PLUGIN: &str = r#"
echo "$PROFILE $KUBERNETES_EXEC_INFO" >> "$1.runs"
echo "{\"apiVersion\": \"$VERSION\", \"kind\": \"ExecCredential\", \"status\": {\"token\": \"$(cat "$1")\"}}"
"#;

impl Scene {
    /// Returns a kubeconfig `exec` entry that runs the plugin as `command`.
    fn exec(&self, command: &str) -> Value {
        let script = self.data_dir.path().join("login");
        fs::write(&script, format!("#!/bin/sh{PLUGIN}")).unwrap();
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
        json!({
            "apiVersion": VERSION,
            "command": command,
            "args": [self.data_dir.path().join("token")],
            "env": [{ "name": "PROFILE", "value": "work" }, { "name": "VERSION", "value": VERSION }],
            "installHint": "Ask the platform team for it.",
            "provideClusterInfo": true,
        })
    }

    fn set_token(&self, token: &str) {
        fs::write(self.data_dir.path().join("token"), token).unwrap();
    }

    /// Returns the input that the credential plugin received, one entry for each time that it ran since the
    /// last call.
    fn take_runs(&self) -> Vec<String> {
        let file = self.data_dir.path().join("token.runs");
        let runs = fs::read_to_string(&file).unwrap();
        fs::write(file, "").unwrap();
        runs.lines().map(str::to_owned).collect()
    }

    /// Runs the CLI with an exec credential plugin, against a KafkaCluster that does not exist. If the plugin
    /// works, the CLI reports the missing cluster. If the plugin fails, the CLI reports why.
    pub(crate) fn milena_logs_in_through_a_plugin(&self) {
        let mut config: Value = serde_json::from_str(&self.plane.kubeconfig()).unwrap();
        let token = config["users"][0]["user"]["token"].as_str().unwrap().to_owned();
        let mut milena = |command: &str| {
            config["users"][0]["user"] = json!({ "exec": self.exec(command) });
            let file = self.data_dir.path().join("kubeconfig-plugin");
            fs::write(&file, config.to_string()).unwrap();
            let mut milena = Command::new(env!("CARGO_BIN_EXE_milena-broker"));
            milena.arg0("milena").args(["--cluster", "other", "topics"]).env("KUBECONFIG", file);
            String::from_utf8(milena.output().unwrap().stderr).unwrap()
        };
        let says = |said: String, expected: &str| assert!(said.contains(expected), "{said}");
        self.set_token(&token);
        says(milena("./login"), "there is no KafkaCluster other in namespace default");
        let [run] = self.take_runs().try_into().unwrap();
        let info: Value = serde_json::from_str(run.strip_prefix("work ").unwrap()).unwrap();
        let cluster =
            json!({ "server": self.plane.access.server.to_string(), "insecure-skip-tls-verify": true });
        assert_eq!(info["spec"], json!({ "interactive": false, "cluster": cluster }));

        says(milena("./none"), "none is not found. Ask the platform team for it.");
        self.set_token("wrong");
        says(milena("./login"), "log in again");
        assert_eq!(self.take_runs().len(), 1, "fresh credentials must not be requested again");
    }

    /// Simulates a CLI command that is still running when the API server stops accepting its token.
    pub(crate) async fn refused_credentials_of_a_plugin_are_replaced(&self) {
        let accounts = self.api::<ServiceAccount>();
        let metadata = ObjectMeta { name: Some("brief".to_owned()), ..ObjectMeta::default() };
        accounts
            .create(&PostParams::default(), &ServiceAccount { metadata, ..Default::default() })
            .await
            .unwrap();
        let request = hyper::Request::post("/api/v1/namespaces/default/serviceaccounts/brief/token")
            .header("content-type", "application/json")
            .body(br#"{"spec": {}}"#.to_vec());
        let made: Value = self.plane.client.request(request.unwrap()).await.unwrap();
        self.set_token(made["status"]["token"].as_str().unwrap());

        let mut exec = self.exec("sh");
        exec["args"].as_array_mut().unwrap().insert(0, json!(self.data_dir.path().join("login")));
        let access = Access { plugin: serde_json::from_value(exec).unwrap(), ..self.plane.access.clone() };
        let client = milena_kubeclient::client(&access, "test").unwrap();
        wait_for("the token is accepted", async || client.apiserver_version().await).await;
        self.take_runs();
        client.apiserver_version().await.unwrap();
        assert_eq!(self.take_runs().len(), 0, "the token must be cached");

        let config: Value = serde_json::from_str(&self.plane.kubeconfig()).unwrap();
        self.set_token(config["users"][0]["user"]["token"].as_str().unwrap());
        accounts.delete("brief", &DeleteParams::default()).await.unwrap();
        // The API server may keep accepting the deleted ServiceAccount's token for a few seconds, because it
        // caches valid tokens.
        wait_for("the plugin is asked again", async || {
            client.apiserver_version().await.expect("no request fails meanwhile");
            self.take_runs().pop().ok_or("not yet")
        })
        .await;
    }
}
