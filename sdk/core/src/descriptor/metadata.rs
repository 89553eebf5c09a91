//! The options that travel as metadata: in the manifest of a deployment, and in the documents of the admin API.

use std::collections::BTreeMap;

use abide_model::authorization::AUTHORIZE_METADATA;
use abide_model::protocol::EAGER_STEPS_METADATA;
use abide_model::protocol::caller::REQUIRE_METADATA;

use super::Options;

const ANONYMOUS_METADATA: &str = "abide.anonymous";
const ANONYMOUS_INDEXES_METADATA: &str = "abide.anonymous_indexes";
const NAMES_METADATA: &str = "abide.names";
const STREAM_METADATA: &str = "abide.stream";

// These two are only published. A deployment cannot declare them, because it has no members.
const OCCUPIED_METADATA: &str = "abide.occupied";
const PRESENCE_METADATA: &str = "abide.presence";

impl Options {
    /// Sets each option whose key `metadata` has. The keys stay, so the admin API shows them as they were written.
    #[doc(hidden)]
    pub fn apply_metadata(&mut self) {
        let list = |names: &str| names.split(',').map(str::to_owned).collect();
        for (key, value) in &self.metadata {
            match key.as_str() {
                REQUIRE_METADATA => self.require = Some(value.clone()),
                AUTHORIZE_METADATA => self.authorize = true,
                ANONYMOUS_METADATA => self.anonymous = value == "true",
                ANONYMOUS_INDEXES_METADATA => self.anonymous_indexes = list(value),
                EAGER_STEPS_METADATA => self.eager_steps = Some(value == "true"),
                STREAM_METADATA => self.stream = true,
                NAMES_METADATA => self.later_names = list(value),
                _ => {}
            }
        }
    }

    /// Returns `metadata` with a key for each of those options that is set.
    #[doc(hidden)]
    #[must_use]
    pub fn published_metadata(&self) -> BTreeMap<String, String> {
        let flag = |is_set: bool| is_set.then(|| "true".to_owned());
        let list = |names: &[String]| (!names.is_empty()).then(|| names.join(","));
        let mut metadata = self.metadata.clone();
        for (key, value) in [
            (REQUIRE_METADATA, self.require.clone()),
            (AUTHORIZE_METADATA, flag(self.authorize)),
            (ANONYMOUS_METADATA, flag(self.anonymous)),
            (ANONYMOUS_INDEXES_METADATA, list(&self.anonymous_indexes)),
            (EAGER_STEPS_METADATA, self.eager_steps.map(|is_eager| is_eager.to_string())),
            (STREAM_METADATA, flag(self.stream)),
            (PRESENCE_METADATA, flag(self.presence.is_some())),
            (OCCUPIED_METADATA, self.presence.as_ref().and_then(|presence| presence.occupied.clone())),
            (NAMES_METADATA, list(&self.later_names)),
        ] {
            if let Some(value) = value {
                metadata.entry(key.to_owned()).or_insert(value);
            }
        }
        metadata
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::descriptor::Presence;

    fn metadata(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn every_option_has_its_released_key_in_both_directions() {
        let options = Options {
            require: Some("billing".to_owned()),
            authorize: true,
            anonymous: true,
            anonymous_indexes: vec!["by_city".to_owned(), "by_name".to_owned()],
            eager_steps: Some(false),
            stream: true,
            later_names: vec!["Cart".to_owned(), "Basket".to_owned()],
            ..Options::default()
        };
        let keys = metadata(&[
            ("abide.require", "billing"),
            ("abide.authorize", "true"),
            ("abide.anonymous", "true"),
            ("abide.anonymous_indexes", "by_city,by_name"),
            ("abide.eager_steps", "false"),
            ("abide.stream", "true"),
            ("abide.names", "Cart,Basket"),
        ]);
        assert_eq!(options.published_metadata(), keys);
        assert_eq!(Options::default().published_metadata(), BTreeMap::new());

        let mut declared = Options { metadata: keys.clone(), ..Options::default() };
        declared.apply_metadata();
        assert_eq!(declared, Options { metadata: keys, ..options });
    }

    #[test]
    fn presence_is_published_but_cannot_be_declared() {
        let presence = Presence { occupied: Some("set_open".to_owned()), ..Presence::default() };
        let options = Options { presence: Some(Arc::new(presence)), ..Options::default() };
        let keys = metadata(&[("abide.presence", "true"), ("abide.occupied", "set_open")]);
        assert_eq!(options.published_metadata(), keys);

        let mut declared = Options { metadata: keys, ..Options::default() };
        declared.apply_metadata();
        assert_eq!(declared.presence, None);
    }

    #[test]
    fn declared_metadata_is_published_as_written() {
        let keys = metadata(&[("abide.authorize", "no"), ("abide.eager_steps", "yes"), ("team", "a")]);
        let mut declared = Options { metadata: keys.clone(), ..Options::default() };
        declared.apply_metadata();
        assert_eq!((declared.authorize, declared.eager_steps), (true, Some(false)));
        assert_eq!(declared.published_metadata(), keys);
    }
}
