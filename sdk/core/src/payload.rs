//! Describes the inputs and outputs of handlers with JSON Schema.

use std::any::TypeId;
use std::marker::PhantomData;

use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::Value;

/// The type of a handler's input or output.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Payload {
    /// Nothing: the body is empty.
    #[default]
    Nothing,
    /// JSON without a schema, because the type does not implement [`JsonSchema`].
    Json,
    /// JSON that this schema (draft 2020-12) describes.
    Described(Value),
    /// The media type that a deployment's handler declares.
    Media(Media),
}

/// The input or output of a deployment's handler: bytes of a media type.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Media {
    /// `type/subtype`; inputs also allow `type/*` and `*/*`. `None` if there is never a body.
    pub content_type: Option<String>,
    /// For an input, whether a body is required. For an output, whether an empty body also gets the content type.
    pub always: bool,
    /// A schema of the body, where it is JSON.
    pub schema: Option<Value>,
}

impl Media {
    /// Accepts any content type.
    #[must_use]
    pub fn any() -> Self {
        Self { content_type: Some("*/*".to_owned()), ..Self::default() }
    }

    /// Returns whether a request with the content type `given` is accepted (service protocol §1.2).
    ///
    /// ```
    /// # use abide_sdk::service::Media;
    /// let text = Media { content_type: Some("text/*".into()), always: true, schema: None };
    /// assert!(text.takes(Some("text/plain; charset=utf-8"), false));
    /// assert!(!text.takes(None, true));
    /// ```
    #[must_use]
    pub fn takes(&self, given: Option<&str>, is_empty: bool) -> bool {
        if !self.always && given.is_none() && is_empty {
            return true;
        }
        let essence = |text: &str| text.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
        let fits = match (self.content_type.as_deref().map(essence), given.map(essence)) {
            (None, _) => false,
            (Some(wanted), None) => wanted == "*/*" && !is_empty,
            (Some(wanted), Some(given)) => match wanted.split_once('/') {
                Some(("*", _)) => true,
                Some((kind, "*")) => given.split('/').next() == Some(kind),
                _ => given == wanted,
            },
        };
        fits && !(is_empty && self.schema.is_some())
    }
}

impl Payload {
    /// Returns the schema, if any.
    #[must_use]
    pub fn schema(&self) -> Option<&Value> {
        match self {
            Self::Described(schema) => Some(schema),
            Self::Media(media) => media.schema.as_ref(),
            Self::Nothing | Self::Json => None,
        }
    }
}

/// Stands for a type in [`WithSchema`] and [`WithoutSchema`].
///
/// Method resolution at the macro's call site detects whether `T` implements [`JsonSchema`]. The compiler first tries
/// the methods of `PayloadOf<T>`, which require a schema, and then those of a reference to it.
pub struct PayloadOf<T>(PhantomData<fn() -> T>);

impl<T> PayloadOf<T> {
    /// Creates the marker for `T`.
    #[must_use]
    pub const fn new() -> Self {
        Self(PhantomData)
    }
}

impl<T> Default for PayloadOf<T> {
    fn default() -> Self {
        Self::new()
    }
}

/// Describes types that have a schema.
pub trait WithSchema {
    /// The payload as a handler reads it.
    fn taken(&self) -> Payload;
    /// The payload as a handler writes it.
    fn answered(&self) -> Payload;
}

impl<T: JsonSchema + 'static> WithSchema for PayloadOf<T> {
    fn taken(&self) -> Payload {
        describe::<T>(SchemaSettings::draft2020_12().for_deserialize())
    }

    fn answered(&self) -> Payload {
        describe::<T>(SchemaSettings::draft2020_12().for_serialize())
    }
}

/// All other types.
pub trait WithoutSchema {
    /// Like [`WithSchema::taken`].
    fn taken(&self) -> Payload {
        Payload::Json
    }

    /// Like [`WithSchema::answered`].
    fn answered(&self) -> Payload {
        Payload::Json
    }
}

impl<T> WithoutSchema for &PayloadOf<T> {}

fn describe<T: JsonSchema + 'static>(settings: SchemaSettings) -> Payload {
    if TypeId::of::<T>() == TypeId::of::<()>() {
        return Payload::Nothing;
    }
    // Inline all subschemas except those of recursive types.
    let settings = settings.with(|settings| {
        settings.inline_subschemas = true;
        settings.meta_schema = None;
    });
    Payload::Described(settings.into_generator().into_root_schema_for::<T>().to_value())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn media_accepts_matching_content_types() {
        let media = |content_type: Option<&str>, always, schema: Option<Value>| Media {
            content_type: content_type.map(Into::into),
            always,
            schema,
        };
        let json = Some("application/json");
        // Columns: accepted type, given type, whether the body is empty, expected result.
        for (takes, given, is_empty, expected) in [
            (Media::any(), Some("image/png"), false, true),
            (Media::any(), None, true, true),
            (Media::default(), None, true, true),
            (Media::default(), None, false, false),
            (Media::default(), json, true, false),
            (media(json, false, None), None, true, true),
            (media(json, false, None), json, true, true),
            (media(json, false, Some(json!(true))), json, true, false),
            (media(json, false, Some(json!(true))), json, false, true),
            (media(json, true, None), None, true, false),
            (media(json, true, None), None, false, false),
            (media(json, true, None), Some("text/plain"), false, false),
            (media(json, true, None), Some("Application/JSON; charset=utf-8"), false, true),
            (media(Some("text/*"), true, None), Some("text/csv"), false, true),
            (media(Some("text/*"), true, None), json, false, false),
        ] {
            assert_eq!(takes.takes(given, is_empty), expected, "{takes:?} {given:?} {is_empty}");
        }
    }

    struct Plain;

    #[test]
    fn schema_is_detected_per_type() {
        assert_eq!((&PayloadOf::<Plain>::new()).taken(), Payload::Json);
        assert_eq!(PayloadOf::<()>::new().answered(), Payload::Nothing);
        let Payload::Described(schema) = PayloadOf::<Vec<bool>>::new().taken() else { panic!() };
        assert_eq!((&schema["type"], &schema["items"]), (&json!("array"), &json!({"type": "boolean"})));
    }
}
