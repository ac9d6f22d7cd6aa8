//! Tolerant deserialization for lists and watches, so that one invalid object does not hide the others.

use std::borrow::Cow;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Resource, core::error_boundary::InvalidObject};
use serde::{
    Deserialize, Deserializer,
    de::{DeserializeOwned, Error as _},
};
use serde_json::value::RawValue;

/// An object, or its deserialization error and metadata.
///
/// This is a faster `DeserializeGuard`. kube's version parses into a value tree and clones it, which would
/// dominate a broker's CPU time while it receives thousands of leader changes.
#[derive(Clone, Debug)]
pub struct Guarded<K>(pub Result<K, InvalidObject>);

/// The metadata of an object, which can be parsed even if the rest is invalid.
#[derive(Deserialize)]
struct Named {
    #[serde(default)]
    metadata: ObjectMeta,
}

impl<'de, K: DeserializeOwned> Deserialize<'de> for Guarded<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Box::<RawValue>::deserialize(deserializer)?;
        match serde_json::from_str::<K>(text.get()) {
            Ok(object) => Ok(Guarded(Ok(object))),
            Err(error) => {
                let Named { metadata } = serde_json::from_str(text.get()).map_err(D::Error::custom)?;
                Ok(Guarded(Err(InvalidObject { error: error.to_string(), metadata })))
            }
        }
    }
}

impl<K: Resource> Resource for Guarded<K> {
    type DynamicType = K::DynamicType;
    type Scope = K::Scope;

    fn kind(kind: &Self::DynamicType) -> Cow<'_, str> {
        K::kind(kind)
    }

    fn group(kind: &Self::DynamicType) -> Cow<'_, str> {
        K::group(kind)
    }

    fn version(kind: &Self::DynamicType) -> Cow<'_, str> {
        K::version(kind)
    }

    fn plural(kind: &Self::DynamicType) -> Cow<'_, str> {
        K::plural(kind)
    }

    fn metadata_api() -> bool {
        K::metadata_api()
    }

    fn meta(&self) -> &ObjectMeta {
        self.0.as_ref().map_or_else(|invalid| &invalid.metadata, K::meta)
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        self.0.as_mut().map_or_else(|invalid| &mut invalid.metadata, K::meta_mut)
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::ConfigMap;
    use kube::{
        ResourceExt as _,
        core::{ObjectList, WatchEvent},
    };

    use super::*;

    const GOOD: &str = r#"{"metadata": {"name": "good"}, "data": {"a": "b"}}"#;
    const BAD: &str = r#"{"metadata": {"name": "bad"}, "data": 7}"#;

    #[test]
    fn invalid_object_does_not_hide_others_in_a_list() {
        let text = format!(
            r#"{{"kind": "ConfigMapList", "apiVersion": "v1", "metadata": {{}}, "items": [{BAD}, {GOOD}]}}"#
        );
        let list: ObjectList<Guarded<ConfigMap>> = serde_json::from_str(&text).unwrap();
        let found: Vec<_> = list.items.iter().map(|item| (item.name_any(), item.0.is_ok())).collect();
        assert_eq!(found, [("bad".to_owned(), false), ("good".to_owned(), true)]);
    }

    #[test]
    fn metadata_watch_requests_only_metadata() {
        assert!(Guarded::<kube::core::PartialObjectMeta<ConfigMap>>::metadata_api());
        assert!(!Guarded::<ConfigMap>::metadata_api());
    }

    #[test]
    fn watch_yields_valid_and_invalid_objects() {
        for (object, fits) in [(GOOD, true), (BAD, false)] {
            let text = format!(r#"{{"type": "MODIFIED", "object": {object}}}"#);
            let event: WatchEvent<Guarded<ConfigMap>> = serde_json::from_str(&text).unwrap();
            assert!(matches!(event, WatchEvent::Modified(Guarded(object)) if object.is_ok() == fits));
        }
    }
}
