//! Schema registry requests, interleaved with arbitrary records in `_schemas`.

use milena_registry::{Registry, Request, answer};

const SAMPLES: [&str; 3] = [
    r#"POST /subjects/a-value/versions?normalize=true {"schema":"\"int\"","metadata":{"properties":{"k":"v"}}}
PUT /config/a-value {"compatibility":"FULL_TRANSITIVE","alias":"b"}
POST /compatibility/subjects/a-value/versions/latest?verbose=true {"schema":"\"long\""}
GET /subjects/a-value/metadata?key=k&value=v -
DELETE /subjects/a-value/versions/1 -
DELETE /subjects/a-value?permanent=true -"#,
    r#"PUT /mode/:.team:?force=true {"mode":"IMPORT"}
POST /contexts/.team/subjects/a/versions {"schema":"{}","schemaType":"JSON","id":2147483647,"version":2147483647}
GET /schemas?subjectPrefix=%3A*%3A&offset=1&limit=9 -
GET /schemas/ids/2147483647/versions?subject=:.team: -"#,
    r#"RECORD {"keytype":"SCHEMA","subject":"a","version":1,"magic":1} {"subject":"a","version":1,"id":7,"schema":"\"int\"","references":[{"name":"b","subject":"a","version":1}],"deleted":false}
RECORD {"keytype":"DELETE_SUBJECT","subject":"b","magic":0} {"subject":"b","version":3}
POST /subjects/b/versions {"schema":"\"int\"","references":[{"name":"a","subject":"a","version":-1}]}
GET /subjects/a/versions/1/referencedby -
GET /schemas/ids/7?format=resolved -
RECORD {"keytype":"SCHEMA","subject":"a","version":1,"magic":1} -"#,
];

/// Runs one step per line: `METHOD TARGET BODY` or `RECORD KEY VALUE`. A `-` means no body or value.
pub(crate) fn conversation(input: &[u8]) {
    let mut registry = Registry::default();
    for line in String::from_utf8_lossy(input).lines() {
        let Some((method, rest)) = line.split_once(' ') else { continue };
        let Some((target, body)) = rest.split_once(' ') else { continue };
        let body = (body != "-").then_some(body.as_bytes());
        if method == "RECORD" {
            drop(registry.apply(target.as_bytes(), body, 1));
        } else if let Ok(request) = Request::parse(method, target, body.unwrap_or_default()) {
            for record in answer(&registry, &request, &|_, _| true).records {
                drop(registry.apply(record.key.as_bytes(), record.value.as_deref().map(str::as_bytes), 1));
            }
        }
    }
}

pub(crate) fn samples() -> Vec<Vec<u8>> {
    SAMPLES.map(|sample| sample.as_bytes().to_vec()).to_vec()
}
