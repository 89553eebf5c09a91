//! Builds the documents of `abide state get` and `abide state entries` from the backup.

use abide::__private::{decode_entry_key, encode_entry_key};
use abide_api::{CollectionEntry, CollectionPage, State};
use abide_model::id::{Millis, ObjectId};
use abide_model::image::StateImage;
use abide_model::view::RawView;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;

use super::ObjectArgs;
use super::past::ObjectSelection;
use super::progress::ProgressBar;
use super::source::{PastSource, SourceArgs, SourcePurpose};
use crate::context::CliContext;
use crate::error::CliError;
use crate::paging::PageArgs;
use crate::restore::time;
use crate::store::wait_for;

/// The moment at which to read.
#[derive(clap::Args)]
pub(crate) struct MomentArgs {
    /// Read from the continuous backup, at this date or age such as `2h`. It needs no node.
    #[arg(long, value_name = "TIME", value_parser = time)]
    as_of: Option<Millis>,
    #[command(flatten)]
    source: SourceArgs,
}

impl MomentArgs {
    /// Applies `read` to the object at `--as-of`. Returns `None` without that flag.
    pub(super) fn read<T>(
        &self,
        context: &CliContext,
        object: &ObjectArgs,
        read: impl FnOnce(&dyn RawView, ObjectId) -> Result<T, CliError>,
    ) -> Result<Option<T>, CliError> {
        let Some(as_of) = self.as_of else { return self.source.refuse().map(|()| None) };
        wait_for(async {
            let PastSource { log, service, unknown_service, .. } =
                self.source.open(context, &object.service, SourcePurpose::Read).await?;
            let selection = ObjectSelection { service, key: object.key.clone(), is_prefix: false };
            let bar = ProgressBar::new();
            let tables = log.at(&selection, as_of, &|progress| bar.show_replay(progress)).await?;
            let view = tables.of(&object.key);
            let erasures = log.erasures_of(&selection, as_of, &|progress| bar.show_replay(progress)).await?;
            if let Some(id) = erasures.covering(&selection.service, &object.key, view, as_of)? {
                let message = format!("{} was erased later; `--undo-erasure {id}` shows its data", object.shown());
                return Err(CliError::Offline { message, code: "RS014" });
            }
            let id = selection.object(&object.key);
            match unknown_service {
                Some(error) if !StateImage::read(view, &id)?.exists() => Err(error),
                _ => read(view, id).map(Some),
            }
        })
    }
}

pub(super) fn state(view: &dyn RawView, object: ObjectId) -> Result<State, CliError> {
    let stored = abide_inspect::object_state(view, &object)?;
    Ok(abide_admin::state_document(object, stored))
}

/// Returns a page that starts at the JSON key `from`, or after the cursor of `page`.
pub(super) fn entries(
    view: &dyn RawView,
    object: &ObjectId,
    field: &str,
    from: Option<&str>,
    page: &PageArgs,
) -> Result<CollectionPage, CliError> {
    let from = from.map(|json| {
        let key: serde_json::Value = serde_json::from_str(json).map_err(|error| error.to_string())?;
        Ok::<Vec<u8>, String>(encode_entry_key(&key).map_err(|error| error.to_string())?.into())
    });
    let from = from.transpose().map_err(|error| CliError::Usage(format!("`--from` is not a key in JSON: {error}")))?;
    let after = page.after().map(|cursor| URL_SAFE_NO_PAD.decode(cursor).map(|key| [key, vec![0]].concat()));
    let after = after.transpose().map_err(|_| CliError::Usage("`--after` is not the token of a page".to_owned()))?;
    let found = abide_inspect::entries(view, object, field, &from.max(after).unwrap_or_default(), page.limit())?;
    let message = format!("field `{field}` of {object} was not a stored map or log at that time");
    let found = found.ok_or(CliError::Answered { status: 404, message, code: None })?;
    let next = found.entries.last().filter(|_| found.more).map(|(key, _)| URL_SAFE_NO_PAD.encode(key));
    let entry = |(key, value): &(Bytes, Bytes)| {
        Some(CollectionEntry { key: decode_entry_key(key)?, value: serde_json::from_slice(value).ok()? })
    };
    let entries = found.entries.iter().map(entry).collect::<Option<_>>();
    let entries = entries.ok_or_else(|| CliError::Local("the page has an entry that is not JSON".to_owned()))?;
    Ok(CollectionPage { collection: found.collection, entries, next })
}
