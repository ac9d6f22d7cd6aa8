//! Updates or removes an annotation that requests a one-time action, after the request has been handled.

use std::fmt::Debug;

use kube::{
    Api,
    api::{Patch, PatchParams},
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// An annotation as it was read.
#[derive(Clone, Copy, Debug)]
pub struct Annotation<'a> {
    /// Name of the object.
    pub object: &'a str,
    /// Uid of the object.
    pub uid: Option<&'a str>,
    /// Name of the annotation.
    pub name: &'a str,
    /// The annotation's value when it was read.
    pub value: &'a str,
}

impl Annotation<'_> {
    /// Replaces the annotation's value, or removes the annotation if `value` is `None`. Returns the updated
    /// object.
    ///
    /// # Errors
    /// The API server rejects the patch if the annotation's value or the object's uid has changed since it
    /// was read. A newer request in the annotation is therefore never overwritten.
    pub async fn replace<K>(&self, api: &Api<K>, manager: &str, value: Option<&str>) -> Result<K, kube::Error>
    where
        K: Clone + DeserializeOwned + Debug,
    {
        let operations = serde_json::from_value(self.operations(value)).map_err(kube::Error::SerdeError)?;
        let parameters = PatchParams { field_manager: Some(manager.to_owned()), ..PatchParams::default() };
        api.patch(self.object, &parameters, &Patch::<()>::Json(operations)).await
    }

    fn operations(&self, value: Option<&str>) -> Value {
        let path = format!("/metadata/annotations/{}", self.name.replace('~', "~0").replace('/', "~1"));
        let change = match value {
            Some(value) => json!({ "op": "replace", "path": path, "value": value }),
            None => json!({ "op": "remove", "path": path }),
        };
        json!([
            { "op": "test", "path": "/metadata/uid", "value": self.uid },
            { "op": "test", "path": path, "value": self.value },
            change,
        ])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patch_requires_unchanged_uid_and_value() {
        let annotation =
            Annotation { object: "a", uid: Some("1"), name: "milena.dev/elect-leaders", value: "unclean:0" };
        let path = "/metadata/annotations/milena.dev~1elect-leaders";
        let tests = json!([
            { "op": "test", "path": "/metadata/uid", "value": "1" },
            { "op": "test", "path": path, "value": "unclean:0" },
        ]);
        for (value, change) in [
            (None, json!({ "op": "remove", "path": path })),
            (Some("2"), json!({ "op": "replace", "path": path, "value": "2" })),
        ] {
            let operations = annotation.operations(value);
            assert_eq!(
                operations.as_array().map(|all| all.split_at(2)),
                Some((&tests.as_array().unwrap()[..], &[change][..]))
            );
        }
    }
}
