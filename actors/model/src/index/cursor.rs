//! The cursor of a page: a mark of its query, and the position of its last hit.
//!
//! A cursor has the names of variants instead of their ranks. A flow that is paging therefore continues after a deploy
//! that adds a variant.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use prost::Message as _;
use xxhash_rust::xxh3::xxh3_64;

use super::key::{end_part, skip_parts};
use super::value::{FieldValue, VARIANT};
use super::{IndexDefinition, IndexField, IndexScan};

impl IndexScan {
    pub(super) fn cursor(&self, position: &[u8]) -> String {
        let named = self.rewrite_variants(position, |field, part| {
            let mut spellings = field.variants.iter().filter_map(|variant| variant.spellings.first());
            let json = spellings.find(|json| ranked_part(field, json.as_bytes()).as_deref() == Some(part))?;
            // JSON has no zero bytes, so it needs no escapes.
            let mut named = [&[VARIANT], json.as_bytes()].concat();
            end_part(&mut named);
            Some(named)
        });
        URL_SAFE_NO_PAD.encode([&self.cursor_mark(), named.as_deref().unwrap_or(position)].concat())
    }

    /// Returns `None` for a cursor of another query, or one at a variant that the index lacks.
    pub(super) fn position(&self, cursor: &str) -> Option<Vec<u8>> {
        let cursor = URL_SAFE_NO_PAD.decode(cursor).ok()?;
        let named = cursor.strip_prefix(&self.cursor_mark())?;
        self.rewrite_variants(named, |field, part| ranked_part(field, part[1..].strip_suffix(&[0, 0])?))
    }

    fn rewrite_variants(
        &self,
        mut position: &[u8],
        rewrite: impl Fn(&IndexField, &[u8]) -> Option<Vec<u8>>,
    ) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        for field in &self.definition.fields[self.equal.len()..] {
            let (part, rest) = position.split_at(skip_parts(position, 0, 1));
            position = rest;
            match part.first() {
                Some(&VARIANT) => out.extend(rewrite(field, part)?),
                _ => out.extend(part),
            }
        }
        out.extend(position);
        Some(out)
    }

    /// Identifies the selected rows and their direction.
    fn cursor_mark(&self) -> [u8; 8] {
        let fields = self.definition.fields.iter().map(|field| IndexField::new(&field.name, field.kind())).collect();
        let mut query =
            IndexDefinition { fields, is_counted: false, is_unique: false, ..self.definition.clone() }.encode_to_vec();
        query.push(self.is_descending.into());
        query.extend(self.scope.as_bytes());
        query.extend(self.equal.join(",").as_bytes());
        xxh3_64(&query).to_be_bytes()
    }
}

fn ranked_part(field: &IndexField, json: &[u8]) -> Option<Vec<u8>> {
    let mut part = Vec::new();
    FieldValue::parse(json).write_part(field, &mut part);
    part.starts_with(&[VARIANT]).then_some(part)
}
