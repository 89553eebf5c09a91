//! The list of objects that an index filters and sorts.
//!
//! The form has the inputs `eq0`, `eq1` and so on for the fields, and a range for the first field without a value. The
//! names of the range's inputs end in the position of their field too, so a bound never moves to another field.

use abide_api::input::quote;
use abide_api::{IndexColumn, IndexMatches, IndexSummary, IndexTotal, PreviewBody};
use maud::{Html, html};

use super::{ObjectListing, preview};
use crate::act::panel::hidden;
use crate::address::Address;
use crate::api::ApiError;
use crate::page::PER_PAGE;
use crate::text;
use crate::visit::Visit;
use crate::widget::{self, icon, millis, value};

struct IndexFilter<'a> {
    here: &'a Address,
    index: &'a IndexSummary,
    /// The number of leading fields that have a value.
    fixed: usize,
}

pub(super) async fn listing(visit: &Visit, index: &IndexSummary, picker: Html) -> ObjectListing {
    let mut filter = IndexFilter { here: &visit.here, index, fixed: 0 };
    filter.fixed = (0..index.fields.len()).map_while(|position| filter.input("eq", position)).count();
    ObjectListing { form: filter.form(picker), rows: filter.rows(visit).await, command: filter.command() }
}

impl IndexFilter<'_> {
    fn input(&self, name: &str, position: usize) -> Option<&str> {
        self.here.query.filled(&format!("{name}{position}"))
    }

    fn is_descending(&self) -> bool {
        self.here.get("order") == "desc"
    }

    /// Adds the conditions to a route of the API.
    fn query(&self, mut route: Address) -> Address {
        for value in (0..self.fixed).filter_map(|position| self.input("eq", position)) {
            route.query.push("eq", value);
        }
        for bound in ["gte", "lte"] {
            route = route.with(bound, self.input(bound, self.fixed).unwrap_or_default());
        }
        route.with("scope", self.here.get("scope"))
    }

    fn command(&self) -> String {
        let conditions = self.query(Address::new("")).query;
        let mut words = vec!["abide indexes find".to_owned()];
        words.extend(conditions.iter().map(|(name, value)| format!("--{name}={}", quote(value))));
        words.extend(self.is_descending().then(|| "--desc".to_owned()));
        words.push(text::operands(&[&self.index.service, &self.index.name]));
        words.join(" ")
    }

    fn form(&self, picker: Html) -> Html {
        html! {
            form class="toolbar conditions" action="/ui/objects" {
                (hidden("service", &self.index.service))
                (hidden("index", &self.index.name))
                @for (position, field) in self.index.fields.iter().enumerate() {
                    label { (field.name) " is" (self.control("eq", position, field)) }
                    @if position == self.fixed {
                        label { (field.name) " at least" (self.control("gte", position, field)) }
                        label { (field.name) " at most" (self.control("lte", position, field)) }
                    }
                }
                label { "Scope" input name="scope" value=(self.here.get("scope")) placeholder="None" autocomplete="off"; }
                label {
                    "Order"
                    select name="order" {
                        option value="asc" { "Ascending" }
                        option value="desc" selected[self.is_descending()] { "Descending" }
                    }
                }
                button { "Find objects" }
                (picker)
            }
        }
    }

    fn control(&self, name: &str, position: usize, field: &IndexColumn) -> Html {
        let given = self.input(name, position).unwrap_or_default();
        // A shared URL may have a value that the menu lacks, such as null.
        let is_listed = given.is_empty() || field.variants.iter().any(|variant| variant == given);
        html! {
            @if is_listed && !field.variants.is_empty() {
                select name={ (name) (position) } {
                    option value="" { "Any" }
                    @for variant in &field.variants {
                        option value=(variant) selected[variant == given] { (variant.trim_matches('"')) }
                    }
                }
            } @else {
                input name={ (name) (position) } value=(given) placeholder="Any" autocomplete="off" spellcheck="false";
            }
        }
    }

    async fn rows(&self, visit: &Visit) -> Result<Html, ApiError> {
        let IndexSummary { service, name, fields, .. } = self.index;
        if let Some(later) = (self.fixed..fields.len()).find(|position| self.input("eq", *position).is_some()) {
            let message =
                format!("a filter on `{}` needs a value for `{}`", fields[later].name, fields[self.fixed].name);
            return Err(ApiError::invalid(message));
        }
        let route = self.query(Address::new("/indexes").join(service).join(name));
        let page = route.with("order", self.here.get("order")).with("after", self.here.get("after"));
        let (page, total) = tokio::try_join!(
            visit.api.get::<IndexMatches>(page.with("limit", PER_PAGE)),
            visit.api.get::<IndexTotal>(route.join("count")),
        )?;
        let notice = html! {
            @if page.unmigrated { (widget::notice("warn", "The index may hold values from before a migration.")) }
        };
        if page.hits.is_empty() && self.here.get("after").is_empty() {
            let empty = widget::empty(icon::SEARCH, "No object matches.", "A query searches one scope.");
            return Ok(html! { (notice) (empty) });
        }
        let keys = page.hits.iter().map(|hit| hit.key.clone()).collect();
        let scope = self.here.query.filled("scope").map(str::to_owned);
        let previews = preview::fetch(visit, service, &PreviewBody { keys, scope }).await?;
        // Each further field takes room from the key.
        let key_width = if fields.len() <= 2 { "w-target" } else { "w-short" };
        let mut columns = vec![("Key", key_width)];
        columns.extend(fields.iter().map(|field| (field.name.as_str(), "w-short")));
        columns.push(("Other state", ""));
        let rows = page.hits.iter().zip(previews).map(|(hit, mut object)| {
            object.fields.retain(|name, _| hit.partial || fields.iter().all(|field| field.name != *name));
            html! {
                tr {
                    td class="title" {
                        (widget::row_link(&Address::object(service, &object.key), super::label(&hit.key)))
                        @if hit.partial { " " span class="tag" title="The index lacks a part of a value" { "partial" } }
                    }
                    @for (field, json) in fields.iter().zip(&hit.values) {
                        td data-label=(field.name) { (field.time(json).map_or_else(|| value::inline(json.get()), millis::time)) }
                    }
                    (preview::cell(&object))
                }
            }
        });
        let shown =
            html! { (page.hits.len()) " of " @if !total.exact { "at least " } (text::count(total.count, "object")) };
        let pager = widget::pager(self.here, shown, page.next.as_deref());
        Ok(html! { (notice) (widget::table(&columns, rows)) (pager) })
    }
}
