//! Gives objects the labels and annotations of `spec.inheritedMetadata`.
//!
//! They are added to a finished object, so they enter no hash, and a change replaces no pod. Each
//! object lists the keys that it has inherited in an annotation. Those are removed when they leave the
//! spec, also from an object that was retained or restored, while other tools' keys stay.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Map, Value, json};
use standby_api::names::ANNOTATION_INHERITED;

use crate::spec::metadata::is_inheritable;
use crate::spec::validate::ValidatedCluster;

/// What happens to a key that an object has from another source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existing {
    /// It stays, because a more specific setting may be the source.
    Keep,
    /// The spec takes it over.
    Replace,
}

/// Adds the inherited keys that a newly built `object` lacks.
pub fn add(cluster: &ValidatedCluster, object: &mut ObjectMeta) {
    update(cluster, object, Existing::Keep);
}

/// The merge patch for the metadata of the stored `object`, or `None` if that is up to date.
#[must_use]
pub fn patch(cluster: &ValidatedCluster, object: &ObjectMeta, existing: Existing) -> Option<Value> {
    let mut wanted = object.clone();
    update(cluster, &mut wanted, existing);
    let changes = |old: Option<&BTreeMap<String, String>>, new: Option<&BTreeMap<_, String>>| {
        let keys = old.into_iter().chain(new).flat_map(BTreeMap::keys);
        let changed = keys.filter_map(|key| {
            let [old, new] = [old, new].map(|map| map?.get(key));
            (old != new).then(|| (key.clone(), json!(new)))
        });
        changed.collect::<Map<_, _>>()
    };
    let labels = changes(object.labels.as_ref(), wanted.labels.as_ref());
    let annotations = changes(object.annotations.as_ref(), wanted.annotations.as_ref());
    (!labels.is_empty() || !annotations.is_empty())
        .then(|| json!({"uid": object.uid, "labels": labels, "annotations": annotations}))
}

fn update(cluster: &ValidatedCluster, object: &mut ObjectMeta, existing: Existing) {
    let listed = object.annotations.as_mut();
    let listed = listed.and_then(|annotations| annotations.remove(ANNOTATION_INHERITED));
    let listed = listed.and_then(|text| serde_json::from_str(&text).ok());
    let listed: BTreeMap<String, Vec<String>> = listed.unwrap_or_default();
    let mut taken: BTreeMap<&str, Vec<&String>> = BTreeMap::new();
    let wanted = &cluster.inherited;
    for (kind, map, wanted) in [
        ("labels", &mut object.labels, &wanted.labels),
        ("annotations", &mut object.annotations, &wanted.annotations),
    ] {
        // Users can edit the list, which must not cost an object the operator's own keys.
        if let (Some(map), Some(listed)) = (map.as_mut(), listed.get(kind)) {
            map.retain(|key, _| !(listed.contains(key) && is_inheritable(key)));
        }
        for (key, value) in wanted {
            let map = map.get_or_insert_default();
            if existing == Existing::Replace || !map.contains_key(key) {
                map.insert(key.clone(), value.clone());
                taken.entry(kind).or_default().push(key);
            }
        }
    }
    if !taken.is_empty() {
        let annotations = object.annotations.get_or_insert_default();
        annotations.insert(ANNOTATION_INHERITED.to_owned(), json!(taken).to_string());
    }
}
