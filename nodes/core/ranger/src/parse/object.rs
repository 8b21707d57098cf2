//! A JSON object whose fields are removed as they are read, so that none can be overlooked.

use super::error::Reason;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

/// As in Ranger, a field that is `null` counts as missing.
#[derive(Default)]
pub(super) struct Object(pub(super) Map<String, Value>);

fn object(value: Value) -> Option<Object> {
    match value {
        Value::Object(fields) => Some(Object(fields)),
        _ => None,
    }
}

fn text(value: Value) -> Option<String> {
    value.as_str().map(String::from)
}

fn list<T>(value: Value, convert: fn(Value) -> Option<T>) -> Option<Vec<T>> {
    match value {
        Value::Array(values) => values.into_iter().map(convert).collect(),
        _ => None,
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(values) => values.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

pub(super) fn missing(key: &str) -> Reason {
    Reason::Invalid(format!("{key} is missing"))
}

impl Object {
    pub(super) fn parse(text: &RawValue) -> Result<Self, Reason> {
        Ok(Self(serde_json::from_str(text.get())?))
    }

    fn take<T>(
        &mut self,
        key: &str,
        form: &str,
        convert: fn(Value) -> Option<T>,
    ) -> Result<Option<T>, Reason> {
        let value = self.0.remove(key).filter(|it| !it.is_null());
        let invalid = || Reason::Invalid(format!("{key} must be {form}"));
        value.map(|it| convert(it).ok_or_else(invalid)).transpose()
    }

    pub(super) fn flag(&mut self, key: &str, default: bool) -> Result<bool, Reason> {
        // Ranger Admin stores options as strings.
        let convert = |it: Value| it.as_bool().or_else(|| it.as_str()?.parse().ok());
        Ok(self.take(key, "true or false", convert)?.unwrap_or(default))
    }

    pub(super) fn number(&mut self, key: &str) -> Result<Option<i64>, Reason> {
        self.take(key, "an integer", |it| it.as_i64())
    }

    pub(super) fn text(&mut self, key: &str) -> Result<Option<String>, Reason> {
        self.take(key, "a string", text)
    }

    pub(super) fn required_text(&mut self, key: &str) -> Result<String, Reason> {
        self.text(key)?.ok_or_else(|| missing(key))
    }

    pub(super) fn object(&mut self, key: &str) -> Result<Self, Reason> {
        Ok(self.take(key, "an object", object)?.unwrap_or_default())
    }

    pub(super) fn texts(&mut self, key: &str) -> Result<Vec<String>, Reason> {
        Ok(self
            .take(key, "a list of strings", |it| list(it, text))?
            .unwrap_or_default())
    }

    pub(super) fn objects(&mut self, key: &str) -> Result<Vec<Self>, Reason> {
        Ok(self
            .take(key, "a list of objects", |it| list(it, object))?
            .unwrap_or_default())
    }

    /// Refuses any value for `key` other than `supported`.
    pub(super) fn only(&mut self, key: &str, supported: &str) -> Result<(), Reason> {
        match self.text(key)?.filter(|it| it != supported) {
            Some(other) => Err(Reason::Unsupported(format!("{key} = {other:?}"))),
            None => Ok(()),
        }
    }

    /// Returns the quoted name of an unread field that is neither empty nor `irrelevant`.
    pub(super) fn unread(&self, irrelevant: &[&str]) -> Option<String> {
        let mut unread = self.0.iter().filter(|(_, value)| !is_empty(value));
        let (key, _) = unread.find(|(key, _)| !irrelevant.contains(&key.as_str()))?;
        Some(format!("{key:?}"))
    }

    /// Refuses any field that is [unread](Self::unread).
    pub(super) fn finish(self, irrelevant: &[&str]) -> Result<(), Reason> {
        self.unread(irrelevant)
            .map_or(Ok(()), |it| Err(Reason::Unsupported(it)))
    }
}
