//! Parses each object of a list or watch by itself, so that an unreadable one fails nothing else.

use std::borrow::Cow;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::runtime::watcher::Event;
use kube::{Resource, ResourceExt};
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};
use tracing::warn;

use super::prune::Prune;

/// An object, pruned as soon as it is parsed, so that a page never holds all of them whole.
#[derive(Clone, Debug)]
pub(super) enum Parsed<K> {
    Readable(K),
    /// Only its name and version are known.
    Unreadable(Box<ObjectMeta>),
}

impl<'de, K: Prune> Deserialize<'de> for Parsed<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut json = Value::deserialize(deserializer)?;
        // Managed fields make up most of a small object.
        if let Some(metadata) = json.get_mut("metadata").and_then(Value::as_object_mut) {
            metadata.remove("managedFields");
        }
        match K::deserialize(&json) {
            Ok(mut object) => {
                object.prune();
                Ok(Self::Readable(object))
            }
            Err(error) => {
                let text = |field: &str| json["metadata"][field].as_str().map(str::to_owned);
                let namespace = text("namespace");
                let name = text("name");
                warn!(kind = %K::kind(&()), namespace, name, %error, "skipping an unreadable object");
                Ok(Self::Unreadable(Box::new(ObjectMeta {
                    namespace,
                    name,
                    resource_version: text("resourceVersion"),
                    ..ObjectMeta::default()
                })))
            }
        }
    }
}

/// The event for the cache. An object that becomes unreadable keeps its last readable state there, until
/// it is deleted or the next list.
pub(super) fn without_unreadable<K: Prune>(event: Event<Parsed<K>>) -> Option<Event<K>> {
    let readable = |parsed| match parsed {
        Parsed::Readable(object) => Some(object),
        Parsed::Unreadable(_) => None,
    };
    match event {
        Event::Init => Some(Event::Init),
        Event::InitDone => Some(Event::InitDone),
        Event::InitApply(parsed) => readable(parsed).map(Event::InitApply),
        Event::Apply(parsed) => readable(parsed).map(Event::Apply),
        Event::Delete(Parsed::Readable(object)) => Some(Event::Delete(object)),
        Event::Delete(gone) => {
            let named =
                json!({"metadata": {"name": gone.name_any(), "namespace": gone.namespace()}});
            K::deserialize(&named).ok().map(Event::Delete)
        }
    }
}

impl<K: Resource> Resource for Parsed<K> {
    type DynamicType = K::DynamicType;
    type Scope = K::Scope;

    fn metadata_api() -> bool {
        K::metadata_api()
    }

    fn kind(dynamic: &Self::DynamicType) -> Cow<'_, str> {
        K::kind(dynamic)
    }

    fn group(dynamic: &Self::DynamicType) -> Cow<'_, str> {
        K::group(dynamic)
    }

    fn version(dynamic: &Self::DynamicType) -> Cow<'_, str> {
        K::version(dynamic)
    }

    fn plural(dynamic: &Self::DynamicType) -> Cow<'_, str> {
        K::plural(dynamic)
    }

    fn meta(&self) -> &ObjectMeta {
        match self {
            Self::Readable(object) => object.meta(),
            Self::Unreadable(metadata) => metadata,
        }
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        match self {
            Self::Readable(object) => object.meta_mut(),
            Self::Unreadable(metadata) => metadata,
        }
    }
}
