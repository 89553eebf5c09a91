//! Parses doc comments and the options of `#[handler(…)]`, including those shared with `#[object]`, `#[service]` and
//! `#[workflow]`.

use std::time::Duration;

use proc_macro2::TokenStream;
use quote::{ToTokens as _, quote};
use syn::meta::ParseNestedMeta;
use syn::spanned::Spanned as _;
use syn::{Attribute, Error, Expr, ExprArray, ExprLit, Lit, LitBool, LitFloat, LitInt, LitStr, Meta, Result};

use crate::duration;
use crate::presence::PresenceArgs;
use crate::signature::Shape;

type ValueParser = fn(&ParseNestedMeta<'_>) -> Result<TokenStream>;

/// The options of [`RunOptions`]: the field of `abide::service::Options`, an example value, and its parser.
const RUN_OPTIONS: &[(&str, &str, ValueParser)] = &[
    ("retry", "(max_attempts = 5)", retry),
    ("retention", r#" = "7d""#, duration_of),
    ("journal_retention", r#" = "1d""#, duration_of),
    ("priority", r#" = "high""#, |meta| priority(&meta.value()?.parse()?)),
    ("request_priority", " = true", boolean),
    ("credentials", r#" = ["authorization"]"#, |meta| credentials(&meta.value()?.parse()?)),
    ("require", r#" = "billing""#, |meta| requirement(&meta.value()?.parse()?)),
    ("authorize", " = Self::allows", path),
    ("concurrency", " = 10", |meta| concurrency(&meta.value()?.parse()?)),
    ("eager_steps", " = true", boolean),
    ("overdue_after", r#" = "10m""#, duration_of),
    ("rate", r#" = "100/s""#, |meta| rate(&meta.value()?.parse()?)),
    ("key_rate", r#" = "5/s""#, |meta| rate(&meta.value()?.parse()?)),
];

/// The arguments of `#[handler(…)]`.
#[derive(Default)]
pub(crate) struct HandlerArgs {
    pub(crate) name: Option<LitStr>,
    /// The earlier names, oldest first.
    pub(crate) was: Vec<LitStr>,
    pub(crate) private: bool,
    pub(crate) presence: PresenceArgs,
    pub(crate) run: RunOptions,
}

impl HandlerArgs {
    /// Takes the `#[handler]` attribute out of `attributes`; `None` when there is none.
    pub(crate) fn take(attributes: &mut Vec<Attribute>) -> Result<Option<Self>> {
        let Some(place) = attributes.iter().position(|attribute| attribute.path().is_ident("handler")) else {
            return Ok(None);
        };
        let attribute = attributes.remove(place);
        let mut options = Self::default();
        if !matches!(attribute.meta, Meta::Path(_)) {
            attribute.parse_nested_meta(|meta| options.read(&meta))?;
        }
        Ok(Some(options))
    }

    /// Returns the reason why the handler cannot have its option `anonymous`.
    pub(crate) fn anonymous_conflict(&self, shape: Shape) -> Option<&'static str> {
        if !self.run.has("anonymous") {
            None
        } else if shape != Shape::SharedTurn {
            Some("callers without a token may only read: `anonymous` needs `fn name(&self, cx: &Read)`")
        } else if self.private || self.run.has("require") {
            Some("`anonymous` admits every caller, so it excludes `private` and `require`")
        } else {
            None
        }
    }

    fn read(&mut self, meta: &ParseNestedMeta<'_>) -> Result<()> {
        if meta.path.is_ident("name") {
            self.name = Some(meta.value()?.parse()?);
            Ok(())
        } else if meta.path.is_ident("was") {
            self.was.extend(crate::names::earlier(meta)?);
            Ok(())
        } else if meta.path.is_ident("private") {
            self.private = true;
            if meta.input.peek(syn::Token![=]) {
                return Err(meta.error("write `private` alone; leave it out for a public handler"));
            }
            Ok(())
        } else if meta.path.is_ident("anonymous") {
            self.run.set(meta, "anonymous", quote!(true))
        } else if meta.path.is_ident("presence") {
            self.presence.read_value(meta)
        } else if meta.path.is_ident("occupied") {
            self.presence.read_occupied(meta)
        } else if meta.path.is_ident("state_ttl") {
            Err(meta.error("state belongs to the object, not to a handler: write `#[object(state_ttl = \"…\")]`"))
        } else if self.run.read(meta)? {
            Ok(())
        } else {
            Err(meta.error(format!(
                "unknown option; the options are `name = \"…\"`, `was = \"…\"`, `private`, `anonymous`, \
                 `presence = Type`, `occupied = method`, {}",
                RunOptions::examples()
            )))
        }
    }
}

/// Options that both a type and a single handler accept. Each is the expression for a field of
/// `abide::service::Options`.
#[derive(Default)]
pub(crate) struct RunOptions {
    fields: Vec<(&'static str, TokenStream)>,
    /// The name of an option that applies only to flows, if one is present.
    pub(crate) flow_option: Option<syn::Ident>,
    /// The names after the stored one.
    pub(crate) later_names: Vec<String>,
}

impl RunOptions {
    /// Lists the options for an error message.
    pub(crate) fn examples() -> String {
        RUN_OPTIONS.iter().map(|(name, example, _)| format!("`{name}{example}`")).collect::<Vec<_>>().join(", ")
    }

    /// Parses the option at `meta`. Returns `false` if it is unknown.
    pub(crate) fn read(&mut self, meta: &ParseNestedMeta<'_>) -> Result<bool> {
        let Some(&(field, _, parse)) = RUN_OPTIONS.iter().find(|(name, ..)| meta.path.is_ident(name)) else {
            return Ok(false);
        };
        if matches!(field, "concurrency" | "eager_steps") {
            self.flow_option = Some(syn::Ident::new(field, meta.path.span()));
        }
        self.set(meta, field, parse(meta)?)?;
        Ok(true)
    }

    /// Reads the value of `state_ttl`, which only objects have.
    pub(crate) fn read_state_ttl(&mut self, meta: &ParseNestedMeta<'_>) -> Result<()> {
        let ttl = duration_of(meta)?;
        self.set(meta, "state_ttl", ttl)
    }

    /// Lists the type's indexes with the option `anonymous`.
    pub(crate) fn set_anonymous_indexes(&mut self, names: impl Iterator<Item = String>) {
        let names: Vec<_> = names.collect();
        if !names.is_empty() {
            self.fields.push(("anonymous_indexes", strings(&names)));
        }
    }

    pub(crate) fn has(&self, field: &str) -> bool {
        self.fields.iter().any(|(known, _)| *known == field)
    }

    fn set(&mut self, meta: &ParseNestedMeta<'_>, field: &'static str, value: TokenStream) -> Result<()> {
        if self.has(field) {
            return Err(meta.error(format!("`{field}` is set twice")));
        }
        self.fields.push((field, value));
        Ok(())
    }

    /// Returns the call of the `authorize` function on `self` and `__request`, if the option is set.
    pub(crate) fn authorize_call(&self) -> Option<TokenStream> {
        let (_, function) = self.fields.iter().find(|(field, _)| *field == "authorize")?;
        Some(quote!(#function(self, __request)))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.fields.is_empty() && self.later_names.is_empty()
    }

    /// The expression of an `abide::service::Options`.
    pub(crate) fn expression(&self) -> TokenStream {
        let support = quote!(::abide::__private::macro_support);
        let mut assignments = Vec::new();
        for (field, value) in &self.fields {
            if *field == "retry" {
                assignments.push(quote!(__options.__set_retry(#value);));
                continue;
            }
            let value = match *field {
                "anonymous" | "anonymous_indexes" => value.clone(),
                "authorize" => quote!(true),
                "require" => quote!(::core::option::Option::Some(::std::string::String::from(#value))),
                _ => quote!(::core::option::Option::Some(#value)),
            };
            let field = proc_macro2::Ident::new(field, proc_macro2::Span::call_site());
            assignments.push(quote!(__options.#field = #value;));
        }
        if !self.later_names.is_empty() {
            let names = strings(&self.later_names);
            assignments.push(quote!(__options.later_names = #names;));
        }
        let default = quote!(<#support::Options as ::core::default::Default>::default());
        if assignments.is_empty() {
            return default;
        }
        // `Options` is non-exhaustive, so other crates cannot write its literal.
        quote!({
            let mut __options = #default;
            #(#assignments)*
            __options
        })
    }
}

/// The expression of a `Vec<String>`.
fn strings(texts: &[String]) -> TokenStream {
    quote!(::std::vec![#(::std::string::String::from(#texts)),*])
}

/// A version: `2`, `"2"` or `"2026-11"`.
pub(crate) fn version(meta: &ParseNestedMeta<'_>) -> Result<LitStr> {
    let literal: Lit = meta.value()?.parse()?;
    let text = match &literal {
        Lit::Int(number) => number.base10_parse::<u64>()?.to_string(),
        Lit::Str(text) => text.value(),
        other => return Err(Error::new(other.span(), "a version is a number or a string: `version = 2`")),
    };
    let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | '+');
    if text.is_empty() || text.len() > VERSION_MAX || !text.chars().all(fits) {
        let message = format!("a version has 1 to {VERSION_MAX} letters, digits and `.`, `-`, `_`, `+`");
        return Err(Error::new(literal.span(), message));
    }
    Ok(LitStr::new(&text, literal.span()))
}

/// Maximum length of a version, which is stored with every flow.
const VERSION_MAX: usize = 64;

fn retry(meta: &ParseNestedMeta<'_>) -> Result<TokenStream> {
    let support = quote!(::abide::__private::macro_support);
    let mut fields = Vec::new();
    meta.parse_nested_meta(|meta| {
        let value = if meta.path.is_ident("initial") || meta.path.is_ident("max_interval") {
            duration_of(&meta)?
        } else if meta.path.is_ident("factor") {
            meta.value()?.parse::<LitFloat>()?.into_token_stream()
        } else if meta.path.is_ident("max_attempts") {
            let attempts = meta.value()?.parse::<LitInt>()?;
            if attempts.base10_parse::<u32>()? == 0 {
                return Err(Error::new(attempts.span(), "the first attempt counts: write at least 1"));
            }
            attempts.into_token_stream()
        } else if meta.path.is_ident("exhausted") {
            let end = meta.value()?.parse::<LitStr>()?;
            let end = match end.value().as_str() {
                "pause" => quote!(Pause),
                "fail" => quote!(Fail),
                _ => return Err(Error::new(end.span(), "write \"pause\" (wait for an operator) or \"fail\"")),
            };
            quote!(#support::Exhausted::#end)
        } else {
            return Err(meta.error(
                "unknown option; the options are `initial`, `factor`, `max_interval`, \
                 `max_attempts` and `exhausted`",
            ));
        };
        let field = &meta.path;
        fields.push(quote!(#field: ::core::option::Option::Some(#value)));
        Ok(())
    })?;
    Ok(quote!(#support::RetryArguments { #(#fields,)* ..::core::default::Default::default() }))
}

fn boolean(meta: &ParseNestedMeta<'_>) -> Result<TokenStream> {
    Ok(meta.value()?.parse::<LitBool>()?.into_token_stream())
}

fn concurrency(count: &LitInt) -> Result<TokenStream> {
    if count.base10_parse::<u32>()? == 0 {
        return Err(Error::new(count.span(), "with 0 nothing would ever run: write at least 1"));
    }
    Ok(quote!(#count))
}

pub(crate) fn requirement(word: &LitStr) -> Result<TokenStream> {
    let text = word.value();
    if text.is_empty() || text.trim() != text || text.contains(',') {
        return Err(Error::new(word.span(), "write one role or claim, such as \"operate\" or \"billing\""));
    }
    Ok(quote!(#word))
}

fn priority(word: &LitStr) -> Result<TokenStream> {
    let support = quote!(::abide::__private::macro_support);
    let class = match word.value().as_str() {
        "high" => quote!(High),
        "normal" => quote!(Normal),
        "low" => quote!(Low),
        _ => return Err(Error::new(word.span(), "not a priority: write \"high\", \"normal\" or \"low\"")),
    };
    Ok(quote!(#support::Priority::#class))
}

fn credentials(list: &ExprArray) -> Result<TokenStream> {
    let names = list.elems.iter().map(|name| match name {
        Expr::Lit(ExprLit { lit: Lit::Str(name), .. }) if CREDENTIALS.contains(&name.value().as_str()) => Ok(name),
        other => Err(Error::new(
            other.span(),
            "not a credential: there are `authorization`, `proxy-authorization` and `cookie`; handlers get all other headers",
        )),
    });
    let names = names.collect::<Result<Vec<_>>>()?;
    Ok(quote!(&[#(#names),*]))
}

/// As `abide::service::CREDENTIALS`.
const CREDENTIALS: [&str; 3] = ["authorization", "proxy-authorization", "cookie"];

fn duration_of(meta: &ParseNestedMeta<'_>) -> Result<TokenStream> {
    let text: LitStr = meta.value()?.parse()?;
    let length = duration::parse(&text.value()).ok_or_else(|| {
        Error::new(text.span(), "not a duration: write for example \"500ms\", \"10s\", \"5m\", \"1h 30m\", \"7d\"")
    })?;
    Ok(duration::expression(length))
}

/// The expression of a `Rate` such as `100/s`, `5/m` or `10/30s`.
fn rate(text: &LitStr) -> Result<TokenStream> {
    let support = quote!(::abide::__private::macro_support);
    let value = text.value();
    let parsed = value.split_once('/').and_then(|(count, per)| {
        let count: u32 = count.trim().parse().ok().filter(|count| *count > 0)?;
        let per = per.trim();
        let one = per.starts_with(|c: char| c.is_ascii_alphabetic()).then(|| format!("1{per}"));
        let per = duration::parse(one.as_deref().unwrap_or(per)).filter(|per| *per >= Duration::from_millis(1))?;
        Some((count, duration::expression(per)))
    });
    let (count, per) = parsed
        .ok_or_else(|| Error::new(text.span(), "not a rate: write for example \"100/s\", \"5/m\" or \"10/30s\""))?;
    Ok(quote!(#support::Rate { count: #count, per: #per }))
}

/// The path at `meta`: `migrate = upgrade` or `migrate = "path::to::upgrade"`.
pub(crate) fn path(meta: &ParseNestedMeta<'_>) -> Result<TokenStream> {
    let input = meta.value()?;
    if input.peek(LitStr) {
        return Ok(input.parse::<LitStr>()?.parse::<syn::Path>()?.into_token_stream());
    }
    Ok(input.parse::<syn::Path>()?.into_token_stream())
}

/// The text of doc comments; empty when there are none.
pub(crate) fn documentation(attributes: &[Attribute]) -> String {
    let lines = attributes.iter().filter(|attribute| attribute.path().is_ident("doc")).filter_map(|attribute| {
        let Meta::NameValue(meta) = &attribute.meta else { return None };
        let Expr::Lit(ExprLit { lit: Lit::Str(text), .. }) = &meta.value else { return None };
        let text = text.value();
        Some(text.strip_prefix(' ').map(str::to_owned).unwrap_or(text))
    });
    lines.collect::<Vec<_>>().join("\n").trim().to_owned()
}

/// Returns the predicates of the `#[cfg(…)]` attributes.
pub(crate) fn conditions(attributes: &[Attribute]) -> Vec<TokenStream> {
    let lists = attributes.iter().filter_map(|attribute| attribute.meta.require_list().ok());
    lists.filter(|list| list.path.is_ident("cfg")).map(|list| list.tokens.clone()).collect()
}

#[cfg(test)]
mod tests {
    use syn::parse_quote;

    use super::*;

    #[test]
    fn anonymous_handler_that_writes_or_restricts_is_refused() {
        for (method, advice) in [
            ("#[handler(anonymous)] fn h(&mut self, cx: &mut Turn) {}", "may only read"),
            ("#[handler(anonymous)] fn h(&self, cx: &mut Turn) {}", "may only read"),
            ("#[handler(anonymous)] async fn h(&self, cx: &mut Flow) {}", "may only read"),
            ("#[handler(anonymous, private)] fn h(&self, cx: &Read) {}", "excludes"),
            ("#[handler(anonymous, require = \"agent\")] fn h(&self, cx: &Read) {}", "excludes"),
            ("#[handler(anonymous = false)] fn h(&self, cx: &Read) {}", "expected `,`"),
        ] {
            let read = crate::dispatch::HandlerMethod::read(
                &parse_quote!(S),
                &mut syn::parse_str(method).unwrap(),
                false,
                false,
            );
            assert!(read.err().unwrap().to_string().contains(advice), "{method}");
        }
    }

    #[test]
    fn duration_with_two_units_works_in_every_option() {
        let attribute = parse_quote!(#[handler(retention = "1h 30m", rate = "5/1h 30m", retry(initial = "1h 30m"))]);
        let parsed = HandlerArgs::take(&mut vec![attribute]).unwrap().unwrap();
        assert_eq!(parsed.run.expression().to_string().matches("5400u64").count(), 3);
        assert!(rate(&parse_quote!("5/10us")).is_err());
    }

    #[test]
    fn every_option_is_suggested_documented_and_parses() {
        let unknown = HandlerArgs::take(&mut vec![parse_quote!(#[handler(retries = 3)])]).err().unwrap().to_string();
        for (name, example, _) in RUN_OPTIONS {
            let option = format!("{name}{example}");
            assert!(unknown.starts_with("unknown option") && unknown.contains(&option), "{unknown}");
            assert!(include_str!("lib.rs").contains(&format!("`{name}{}", &example[..1])), "`{name}` is undocumented");
            let tokens: TokenStream = option.parse().unwrap();
            let parsed = HandlerArgs::take(&mut vec![parse_quote!(#[handler(#tokens)])]).unwrap().unwrap();
            assert_eq!(parsed.run.fields[0].0, *name);
        }
    }
}
