//! Decodes the API server's responses, so that no object can make a list, a watch or a write fail for the others.
//!
//! Kubernetes stores values that Rust's libraries reject, and any tenant can write them: a time on the last day of the year 9999, or
//! `managedFields` with more than 128 levels. A response is first decoded as a whole, which nearly always succeeds. Otherwise:
//!
//! 1. [`limits`] replaces what exceeds the limits of the JSON parser.
//! 2. Each object is decoded by itself, without its `managedFields`.
//! 3. If that fails, [`fields`] removes the fields that cannot be decoded.
//!
//! The caller gets the rest of the object, and learns what was [`Omitted`]. Keeping the previous version of the object instead would make
//! a restarted speaker disagree with the others.

use ferrolb_core::view;
use kube::api::{ObjectList, WatchEvent};
use serde::Deserialize;
use serde::de::{DeserializeOwned, Error as _};
use serde_json::Value;

mod fields;
mod limits;

/// What a decoded object lacks, apart from its `managedFields`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) enum Omitted {
    #[default]
    Nothing,
    /// Only fields that FerroLB does not read.
    UnusedFields,
    /// The path of the first omitted field that FerroLB reads. The value is not kept, because it can be a password.
    UsedField(String),
}

#[derive(Debug, Clone)]
pub(super) struct Decoded<K> {
    pub(super) object: K,
    pub(super) omitted: Omitted,
}

impl<K> Decoded<K> {
    /// The object, unless it lacks a field that FerroLB reads.
    pub(super) fn usable(self) -> serde_json::Result<K> {
        match self.omitted {
            Omitted::Nothing | Omitted::UnusedFields => Ok(self.object),
            Omitted::UsedField(path) => Err(serde_json::Error::custom(format!(
                "cannot decode the field {path}"
            ))),
        }
    }
}

/// Decodes a whole object, or fails.
impl<'de, K: Deserialize<'de>> Deserialize<'de> for Decoded<K> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self {
            object: K::deserialize(deserializer)?,
            omitted: Omitted::Nothing,
        })
    }
}

/// The JSON of one object without its `managedFields`. A list of [`Value`]s would take many times the memory.
#[derive(Clone, Deserialize)]
#[serde(from = "Value")]
struct ObjectText(String);

impl From<Value> for ObjectText {
    fn from(mut object: Value) -> Self {
        remove_managed_fields(&mut object);
        Self(object.to_string())
    }
}

impl ObjectText {
    /// Fails only if the text is not an object.
    fn decode<K: DeserializeOwned>(&self, kind: &str) -> serde_json::Result<Decoded<K>> {
        if let Ok(whole) = serde_json::from_str(&self.0) {
            return Ok(whole);
        }
        // Decoding from a `Value` would add a second decoder for each kind to the binary.
        let decode = |object: &Value| serde_json::from_str::<K>(&object.to_string());
        let mut object = serde_json::from_str(&self.0)?;
        let omitted = fields::remove_undecodable(&mut object, kind, &|part| decode(part).is_ok());
        Ok(Decoded {
            object: decode(&object)?,
            omitted,
        })
    }
}

/// The API server keeps the managed fields if an update leaves them out.
pub(super) fn remove_managed_fields(object: &mut Value) {
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        metadata.remove("managedFields");
    }
}

/// Parses any valid JSON, and keeps the `managedFields`.
pub(super) fn json(text: &str) -> serde_json::Result<Value> {
    serde_json::from_str(text).or_else(|_| serde_json::from_str(&limits::enforce(text)))
}

/// Decodes an object that was read as JSON, without the fields that cannot be decoded.
pub(crate) fn from_value<K>(object: Value) -> serde_json::Result<K>
where
    K: k8s_openapi::Resource + DeserializeOwned,
{
    Ok(ObjectText::from(object).decode(K::KIND)?.object)
}

/// Like [`from_value`], for a Service that may come from a manifest. Also returns the first omitted field that FerroLB reads.
pub(crate) fn new_service(object: Value) -> (view::Service, Option<String>) {
    let Ok(Decoded { object, omitted }) = ObjectText::from(object).decode("Service") else {
        return (view::Service::default(), Some("the object".to_owned()));
    };
    let field = match omitted {
        Omitted::UsedField(field) => Some(field),
        Omitted::Nothing | Omitted::UnusedFields => None,
    };
    (super::objects::new_service(object), field)
}

pub(super) fn object<K: DeserializeOwned>(
    text: &str,
    kind: &str,
) -> serde_json::Result<Decoded<K>> {
    serde_json::from_str(text).or_else(|_| ObjectText::from(json(text)?).decode(kind))
}

pub(super) fn list<K: DeserializeOwned + Clone>(
    text: &str,
    kind: &str,
) -> serde_json::Result<ObjectList<Decoded<K>>> {
    if let Ok(whole) = serde_json::from_str(text) {
        return Ok(whole);
    }
    let list: ObjectList<ObjectText> = serde_json::from_str(&limits::enforce(text))?;
    let items = list.items.into_iter().map(|item| item.decode(kind));
    Ok(ObjectList {
        types: list.types,
        metadata: list.metadata,
        items: items.collect::<Result<_, _>>()?,
    })
}

/// Decodes one line of a watch.
pub(super) fn event<K: DeserializeOwned>(
    line: &str,
    kind: &str,
) -> serde_json::Result<WatchEvent<Decoded<K>>> {
    if let Ok(whole) = serde_json::from_str(line) {
        return Ok(whole);
    }
    let event: WatchEvent<ObjectText> = serde_json::from_str(&limits::enforce(line))?;
    Ok(match event {
        WatchEvent::Added(text) => WatchEvent::Added(text.decode(kind)?),
        WatchEvent::Modified(text) => WatchEvent::Modified(text.decode(kind)?),
        WatchEvent::Deleted(text) => WatchEvent::Deleted(text.decode(kind)?),
        WatchEvent::Bookmark(bookmark) => WatchEvent::Bookmark(bookmark),
        WatchEvent::Error(status) => WatchEvent::Error(status),
    })
}

#[cfg(test)]
mod tests;
