//! Validates the expected output files of `milena convert` against the API server.

use std::{fs, path::Path};

use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::{Api, Client};
use milena_crds::{GROUP, VERSION};

/// Checks that the API server accepts every object without dropping a field.
pub(crate) async fn check_all(client: &Client) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/milena-convert/tests/convert/files");
    let files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let printed = files.filter(|path| path.extension().is_some_and(|ending| ending == "out"));
    let printed: Vec<String> = printed.map(|path| fs::read_to_string(path).unwrap()).collect();
    assert!(!printed.is_empty());
    for text in printed.iter().flat_map(|text| text.split("\n---\n")) {
        let mut object: DynamicObject = serde_yaml::from_str(text).unwrap();
        object.metadata.namespace = None;
        let kind = object.types.clone().unwrap().kind;
        let (group, version) = if kind == "Secret" { ("", "v1") } else { (GROUP, VERSION) };
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, &kind));
        let api: Api<DynamicObject> = Api::default_namespaced_with(client.clone(), &resource);
        let name = object.metadata.name.clone().unwrap();
        let params = PatchParams::apply("test").dry_run().validation_strict();
        if let Err(error) = api.patch(&name, &params, &Patch::Apply(&object)).await {
            panic!("{error}\n{text}");
        }
    }
}
