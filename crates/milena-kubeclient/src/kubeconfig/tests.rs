use std::{fs, path::PathBuf};

use k8s_openapi::ByteString;

use super::*;
use crate::session::effective_user;

/// A kubeconfig as kind writes it, with placeholder certificates.
const KIND: &str = r#"
apiVersion: v1
kind: Config
preferences: {}
current-context: kind-kind
clusters:
- name: kind-kind
  cluster: {server: "https://127.0.0.1:6443", certificate-authority-data: Y2E=, extensions: [{name: x, extension: {}}]}
contexts:
- name: kind-kind
  context: {cluster: kind-kind, user: kind-kind, namespace: kafka}
users:
- name: kind-kind
  user: {client-certificate-data: Y2VydA==, client-key-data: a2V5}
"#;

fn read_texts(texts: &[&str]) -> Result<Access, Error> {
    let folder = tempfile::tempdir().unwrap();
    let write = |(i, text): (usize, &&str)| -> PathBuf {
        let path = folder.path().join(i.to_string());
        fs::write(&path, text).unwrap();
        path
    };
    let files: Vec<_> = texts.iter().enumerate().map(write).collect();
    read(&files, None)
}

fn message(text: &str) -> String {
    read_texts(&[text]).unwrap_err().to_string()
}

#[test]
fn reads_kind_kubeconfig() {
    let access = read_texts(&[KIND]).unwrap();
    assert_eq!(access.server, "https://127.0.0.1:6443/");
    assert_eq!(access.namespace, "kafka");
    assert!(matches!(access.trust, Trust::Authorities(pem) if pem == b"ca"));
    let identity = access.identity.unwrap();
    assert_eq!((identity.certificates.as_slice(), identity.key.0.as_str()), (&b"cert"[..], "key"));
}

#[test]
fn a_token_and_no_check_of_the_server() {
    let text = KIND
        .replace("certificate-authority-data: Y2E=", "insecure-skip-tls-verify: true, tls-server-name: api")
        .replace("client-certificate-data: Y2VydA==, client-key-data: a2V5", "token: abc");
    let access = read_texts(&[&text]).unwrap();
    assert!(matches!(access.trust, Trust::Anyone));
    assert_eq!(access.server_name.as_deref(), Some("api"));
    assert!(access.user.token.as_ref().is_some_and(|token| token.expose_secret() == "abc"));
    assert!(!format!("{access:?}").contains("abc"), "a log would show it");
}

#[test]
fn paths_are_relative_to_the_kubeconfig() {
    let folder = tempfile::tempdir().unwrap();
    let text = KIND
        .replace("certificate-authority-data: Y2E=", "certificate-authority: ca.crt")
        .replace("client-certificate-data: Y2VydA==, client-key-data: a2V5", "tokenFile: /etc/token");
    fs::write(folder.path().join("config"), text).unwrap();
    let files = [folder.path().join("config")];
    assert!(
        matches!(read(&files, None), Err(Error::File { path, .. }) if path == folder.path().join("ca.crt"))
    );
    fs::write(folder.path().join("ca.crt"), "ca").unwrap();
    let access = read(&files, None).unwrap();
    assert!(matches!(access.trust, Trust::Authorities(pem) if pem == b"ca"));
    assert_eq!(access.user.token_file.as_deref(), Some("/etc/token"));
}

#[test]
fn a_plugin_is_found_beside_the_kubeconfig_or_in_path() {
    let plugin = |user: &str| {
        let text = KIND.replace("client-certificate-data: Y2VydA==, client-key-data: a2V5", user).replace(
            "[{name: x, extension: {}}]",
            "[{name: client.authentication.k8s.io/exec, extension: {audience: a}}]",
        );
        effective_user(&read_texts(&[&text]).unwrap()).exec
    };
    // As `aws eks update-kubeconfig` writes it.
    let aws = plugin("exec: {command: aws, args: [eks], env: null, provideClusterInfo: false}").unwrap();
    assert_eq!((aws.command.as_deref(), aws.cluster.is_some()), (Some("aws"), false));
    let beside = plugin("exec: {command: ./login, provideClusterInfo: true}").unwrap();
    assert!(beside.command.is_some_and(|command| command.starts_with('/') && command.ends_with("login")));
    assert_eq!(beside.cluster.unwrap().config, Some(serde_json::json!({ "audience": "a" })));
    assert!(plugin("token: abc, exec: {command: aws}").is_none());
}

#[test]
fn the_first_of_several_files_counts() {
    let mine =
        "current-context: mine\ncontexts: [{name: mine, context: {cluster: kind-kind}}]\nusers: null\n";
    let access = read_texts(&["current-context: ''", mine, KIND]).unwrap();
    assert_eq!((access.namespace.as_str(), access.identity.is_some()), ("default", false));
    let missing = read(&[PathBuf::from("/nowhere/one"), PathBuf::from("/nowhere/two")], None).unwrap_err();
    assert!(missing.to_string().contains("no context is current"), "{missing}");
    assert!(matches!(read(&[PathBuf::from("/nowhere/one")], None), Err(Error::File { .. })));
}

#[test]
fn missing_and_invalid_fields_are_named() {
    let user = "client-certificate-data: Y2VydA==, client-key-data: a2V5";
    for (from, to, says) in [
        (user, "client-certificate-data: Y2VydA==", "a client certificate has no client key"),
        ("server: \"https://127.0.0.1:6443\", ", "", "the cluster 'kind-kind' has no server"),
        ("https://127.0.0.1:6443", "https://a b", "'https://a b' is not a valid API server address"),
        ("current-context: kind-kind", "current-context: x", "there is no context 'x'"),
        ("current-context: kind-kind", "", "no context is current"),
        ("cluster: kind-kind", "cluster: x", "there is no cluster 'x'"),
        ("Y2E=", "'!'", "not valid base64"),
        ("namespace: kafka", "namespace: [a]", "at line 11"),
    ] {
        let text = KIND.replace(from, to);
        assert_ne!(text, KIND);
        let message = message(&text);
        assert!(message.contains(says), "{message}");
    }
}

#[tokio::test]
async fn no_message_shows_a_secret() {
    let rcgen::CertifiedKey { cert, signing_key } = rcgen::generate_simple_self_signed(Vec::new()).unwrap();
    let key = signing_key.serialize_pem();
    let base64 = |text: String| serde_json::to_value(ByteString(text.into_bytes())).unwrap();
    let damaged = base64(key.replace("END PRIVATE", "END").replace('\n', " "));
    let user = "client-certificate-data: Y2VydA==, client-key-data: a2V5";
    let identity = format!("client-certificate-data: {}, client-key-data: {damaged}", base64(cert.pem()));
    for (from, to, secret) in [
        (user, "token: {s3cret: 1}", "s3cret"),
        (user, r#"token: "s3cret\nx""#, "s3cret"),
        ("extensions:", "proxy-url: 'ftp://me:s3cret@proxy', extensions:", "s3cret"),
        ("https://127.0.0.1:6443", "https://me:s3cret@a b", "s3cret"),
        (user, identity.as_str(), key.lines().nth(1).unwrap()),
    ] {
        let access = read_texts(&[&KIND
            .replace(from, to)
            .replace("certificate-authority-data: Y2E=", "insecure-skip-tls-verify: true")]);
        let refused = access.and_then(|access| crate::client(&access, "test/1").map(|_| ()));
        let Err(error) = refused else { panic!("{to} is taken") };
        assert!(!format!("{error} {error:?}").contains(secret), "{to}: {error}");
    }
}
