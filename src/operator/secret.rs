//! Reads and builds the data of Secrets.
//!
//! Invariants:
//! * an error names the key.
//!
//! See also: the contents (`identity`, `certificates`).

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;

/// The data of a Secret.
pub type SecretData = BTreeMap<String, ByteString>;

/// The content of a Secret.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum SecretContent<T> {
    /// The Secret does not exist.
    #[default]
    Missing,
    /// The content is unusable, for this reason.
    Invalid(String),
    Valid(Box<T>),
}

impl<T> SecretContent<T> {
    /// Parses the data of a Secret, if it exists.
    pub fn read(
        secret: Option<Secret>,
        parse: impl FnOnce(&SecretData) -> Result<T, String>,
    ) -> SecretContent<T> {
        match secret.map(|secret| parse(&secret.data.unwrap_or_default())) {
            None => SecretContent::Missing,
            Some(Ok(content)) => SecretContent::Valid(Box::new(content)),
            Some(Err(problem)) => SecretContent::Invalid(problem),
        }
    }

    /// Returns the content, if it is valid.
    pub fn present(&self) -> Option<&T> {
        match self {
            SecretContent::Valid(content) => Some(content),
            SecretContent::Missing | SecretContent::Invalid(_) => None,
        }
    }
}

/// Returns the text of a key; `None` if it is missing or blank.
pub fn text(data: &SecretData, key: &str) -> Result<Option<String>, String> {
    let Some(bytes) = data.get(key) else { return Ok(None) };
    let text = quorate_base::text::decode_strict(&bytes.0).map_err(|error| format!("{key}: {error}"))?;
    Ok((!text.trim().is_empty()).then_some(text))
}

/// Returns the text of a key that must be there.
pub fn required(data: &SecretData, key: &str) -> Result<String, String> {
    text(data, key)?.ok_or_else(|| format!("{key} is missing"))
}

/// Returns data with these keys and texts.
pub fn data<'a>(texts: impl IntoIterator<Item = (&'a str, String)>) -> SecretData {
    texts.into_iter().map(|(key, text)| (key.to_owned(), ByteString(text.into_bytes()))).collect()
}
