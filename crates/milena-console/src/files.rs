//! Serves the static files in `assets`, which are embedded without a build step.

use std::{
    collections::hash_map::DefaultHasher,
    hash::{Hash as _, Hasher as _},
};

use bytes::Bytes;
use http_body_util::Full;
use hyper::{
    HeaderMap, Response, StatusCode,
    header::{CACHE_CONTROL, ETAG, HeaderValue, IF_NONE_MATCH},
};

use crate::response::{ApiError, respond};

const HTML: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

macro_rules! file {
    ($name:literal, $kind:expr) => {
        ($name, $kind, include_bytes!(concat!("../assets/", $name)))
    };
}

/// Name, content type and content of each file.
const FILES: &[(&str, &str, &[u8])] = &[
    file!("index.html", HTML),
    file!("page.css", "text/css; charset=utf-8"),
    file!("icon.svg", "image/svg+xml"),
    file!("access.js", SCRIPT),
    file!("api.js", SCRIPT),
    file!("backups.js", SCRIPT),
    file!("changes.js", SCRIPT),
    file!("chart.js", SCRIPT),
    file!("clients.js", SCRIPT),
    file!("connectors.js", SCRIPT),
    file!("deletions.js", SCRIPT),
    file!("deliveries.js", SCRIPT),
    file!("dom.js", SCRIPT),
    file!("export.js", SCRIPT),
    file!("format.js", SCRIPT),
    file!("group.js", SCRIPT),
    file!("groups.js", SCRIPT),
    file!("keyboard.js", SCRIPT),
    file!("login.js", SCRIPT),
    file!("main.js", SCRIPT),
    file!("mirrors.js", SCRIPT),
    file!("overview.js", SCRIPT),
    file!("parts.js", SCRIPT),
    file!("place.js", SCRIPT),
    file!("record.js", SCRIPT),
    file!("records.js", SCRIPT),
    file!("register.js", SCRIPT),
    file!("resets.js", SCRIPT),
    file!("schemas.js", SCRIPT),
    file!("tasks.js", SCRIPT),
    file!("topic.js", SCRIPT),
    file!("topics.js", SCRIPT),
    file!("traffic.js", SCRIPT),
    file!("visits.js", SCRIPT),
];

/// Returns a file, or 304 Not Modified if the browser's ETag matches.
pub(crate) fn handle(path: &str, headers: &HeaderMap) -> Response<Full<Bytes>> {
    let name = match path.trim_start_matches('/') {
        "" => "index.html",
        name => name,
    };
    let Some((_, kind, content)) = FILES.iter().find(|(known, ..)| *known == name) else {
        let text = format!(
            "{path} not found: the web console is at /, probes are at /livez and /readyz, metrics at /metrics"
        );
        return ApiError::new(StatusCode::NOT_FOUND, text).into();
    };
    let mut hash = DefaultHasher::new();
    content.hash(&mut hash);
    let tag = format!("\"{:016x}\"", hash.finish());
    let has_it = headers.get(IF_NONE_MATCH).is_some_and(|known| known.as_bytes() == tag.as_bytes());
    let (status, body) =
        if has_it { (StatusCode::NOT_MODIFIED, &[][..]) } else { (StatusCode::OK, *content) };
    let mut response = respond(status, kind, Bytes::from_static(body));
    // Always revalidate, so that the browser does not mix old and new files after an upgrade.
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    if let Ok(tag) = HeaderValue::from_str(&tag) {
        response.headers_mut().insert(ETAG, tag);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_referenced_file_is_served() {
        let text = |name: &str| {
            let (.., content) = FILES.iter().find(|(known, ..)| *known == name).unwrap();
            std::str::from_utf8(content).unwrap()
        };
        for (name, ..) in FILES {
            // Check that every file that this file refers to is served. References look like `from "./x.js"`,
            // `src="x.js"` or `href="x.css"`.
            for part in text(name).split('"').filter(|part| part.ends_with(".js") || part.ends_with(".css")) {
                let path = format!("/{}", part.trim_start_matches("./"));
                assert_eq!(handle(&path, &HeaderMap::new()).status(), StatusCode::OK, "{path} in {name}");
            }
        }
        assert_eq!(handle("/../Cargo.toml", &HeaderMap::new()).status(), StatusCode::NOT_FOUND);
    }

    #[test]
    fn matching_etag_returns_not_modified() {
        let first = handle("/", &HeaderMap::new());
        let mut headers = HeaderMap::new();
        headers.insert(IF_NONE_MATCH, first.headers()[ETAG].clone());
        assert_eq!(handle("/", &headers).status(), StatusCode::NOT_MODIFIED);
        assert!(first.headers()["content-security-policy"].to_str().unwrap().contains("script-src 'self'"));
    }
}
