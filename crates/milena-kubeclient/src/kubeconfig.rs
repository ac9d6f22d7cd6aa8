//! Selects a context from the kubeconfig files that kube has parsed.
//!
//! `Config::from_kubeconfig` is not used because it differs from kubectl. It fails if a file in `KUBECONFIG` is missing or if
//! `NO_PROXY` has an empty entry, and it compares `NO_PROXY` with the proxy's address instead of the server's.

#[cfg(test)]
mod tests;

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use kube::config::{AuthInfo, Cluster, Kubeconfig, KubeconfigError};
use secrecy::ExposeSecret as _;

use crate::{Access, Error, Identity, Secret, Trust, proxy};

/// Returns the files in `KUBECONFIG`, or else `~/.kube/config` if it exists.
pub(crate) fn default_files() -> Vec<PathBuf> {
    match env::var_os("KUBECONFIG").filter(|files| !files.is_empty()) {
        Some(files) => env::split_paths(&files).collect(),
        None => env::home_dir()
            .map(|home| home.join(".kube/config"))
            .filter(|file| file.is_file())
            .into_iter()
            .collect(),
    }
}

/// Merges the files and selects `context`, or else the current context.
pub(crate) fn read(files: &[PathBuf], context: Option<&str>) -> Result<Access, Error> {
    let mut merged = Kubeconfig::default();
    for file in files.iter().filter(|file| files.len() == 1 || file.exists()) {
        merged = merged.merge(load(file)?).map_err(invalid)?;
    }
    let name = context.or(merged.current_context.as_deref());
    let name =
        name.ok_or_else(|| invalid("no context is current; choose one with `kubectl config use-context`"))?;
    let context =
        merged.contexts.iter().find(|entry| entry.name == name).and_then(|entry| entry.context.clone());
    let context = context.ok_or_else(|| invalid(format!("there is no context '{name}'")))?;
    let cluster = merged
        .clusters
        .into_iter()
        .find(|entry| entry.name == context.cluster)
        .and_then(|entry| entry.cluster);
    let cluster = cluster.ok_or_else(|| invalid(format!("there is no cluster '{}'", context.cluster)))?;
    let user = merged.auth_infos.into_iter().find(|entry| Some(&entry.name) == context.user.as_ref());
    let user = user.and_then(|entry| entry.auth_info).unwrap_or_default();
    let server = non_empty(cluster.server.as_deref());
    let server = server.ok_or_else(|| invalid(format!("the cluster '{}' has no server", context.cluster)))?;
    let namespace = non_empty(context.namespace.as_deref()).unwrap_or("default").to_owned();
    Ok(Access { namespace, ..access(server, &cluster, user)? })
}

fn load(path: &Path) -> Result<Kubeconfig, Error> {
    let mut file = Kubeconfig::read_from(path).map_err(|error| match error {
        KubeconfigError::ReadConfig(error, path) => Error::File { path, error },
        // Report only the error's position, because the parser's message quotes nearby lines, which may
        // contain credentials.
        KubeconfigError::Parse(error) => {
            let position =
                error.location().map(|at| format!(" at line {}, column {}", at.line(), at.column()));
            let error = format!("invalid YAML or an invalid field{}", position.unwrap_or_default());
            Error::Syntax { path: path.to_owned(), error }
        }
        error => invalid(error),
    })?;
    file.current_context.take_if(|name| name.is_empty());
    Ok(file)
}

fn access(server: &str, cluster: &Cluster, mut user: AuthInfo) -> Result<Access, Error> {
    let mut url = server.to_owned();
    // kubectl uses plain HTTP for an address such as `localhost:8001`, and sends no credentials to it.
    if !server.contains("://") {
        url = format!("http://{server}");
        user = AuthInfo {
            impersonate: user.impersonate,
            impersonate_uid: user.impersonate_uid,
            impersonate_groups: user.impersonate_groups,
            impersonate_user_extra: user.impersonate_user_extra,
            ..AuthInfo::default()
        };
    }
    let without_password = server.rsplit_once('@').map_or(server, |(_, address)| address);
    let mut access = Access::to(url.parse().map_err(|_| Error::Address(without_password.to_owned()))?);
    access.server_name = non_empty(cluster.tls_server_name.as_deref()).map(str::to_owned);
    access.proxy = non_empty(cluster.proxy_url.as_deref())
        .map(str::to_owned)
        .or_else(|| proxy::from_environment(&access.server, |name| env::var(name).ok()))
        .map(Secret);
    access.trust = if cluster.insecure_skip_tls_verify == Some(true) {
        Trust::Anyone
    } else {
        read_pem(cluster.certificate_authority_data.as_deref(), cluster.certificate_authority.as_deref())?
            .map_or(Trust::System, Trust::Authorities)
    };
    access.identity = take_identity(&mut user)?;
    if let Some(exec) = user.exec.as_mut().filter(|exec| exec.provide_cluster_info) {
        exec.cluster = Some(cluster.try_into().map_err(invalid)?);
    }
    access.user = Box::new(user);
    Ok(access)
}

/// Moves the client certificate out of `user`, because kube rejects the X.509 v1 certificates that `openssl x509 -req` signs.
fn take_identity(user: &mut AuthInfo) -> Result<Option<Identity>, Error> {
    let (key_data, key_file) = (user.client_key_data.take(), user.client_key.take());
    let (data, file) = (user.client_certificate_data.take(), user.client_certificate.take());
    let Some(certificates) = read_pem(data.as_deref(), file.as_deref())? else { return Ok(None) };
    let key = read_pem(key_data.as_ref().map(|key| key.expose_secret()), key_file.as_deref())?
        .map(|key| milena_text::decode(&key).lossy().to_owned())
        .ok_or_else(|| invalid("a client certificate has no client key"))?;
    Ok(Some(Identity { certificates, key: Secret(key) }))
}

/// Decodes a `*-data` field, or else reads the file in its sibling field.
fn read_pem(data: Option<&str>, file: Option<&str>) -> Result<Option<Vec<u8>>, Error> {
    if let Some(data) = non_empty(data) {
        return BASE64_STANDARD
            .decode(data)
            .map(Some)
            .map_err(|_| invalid("a certificate or key is not valid base64"));
    }
    non_empty(file)
        .map(|path| fs::read(path).map_err(|error| Error::File { path: path.into(), error }))
        .transpose()
}

fn non_empty(text: Option<&str>) -> Option<&str> {
    text.filter(|text| !text.is_empty())
}

fn invalid(problem: impl ToString) -> Error {
    Error::Kubeconfig(problem.to_string())
}
