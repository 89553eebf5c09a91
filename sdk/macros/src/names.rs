//! The option `was`, which lists the earlier names of a type or handler.

use syn::meta::ParseNestedMeta;
use syn::punctuated::Punctuated;
use syn::{Error, LitStr, Result, Token};

/// Parses `was = "A"` or `was = ["A", "B"]`.
pub(crate) fn earlier(meta: &ParseNestedMeta<'_>) -> Result<Vec<LitStr>> {
    let input = meta.value()?;
    if input.peek(LitStr) {
        return Ok(vec![input.parse()?]);
    }
    if !input.peek(syn::token::Bracket) {
        return Err(
            input.error(r#"write `was = "Old"`, or all earlier names with the first one first: `was = ["A", "B"]`"#)
        );
    }
    let list;
    syn::bracketed!(list in input);
    Ok(Punctuated::<LitStr, Token![,]>::parse_terminated(&list)?.into_iter().collect())
}

/// All names of a type or handler.
pub(crate) struct Names {
    /// The first name, under which everything stays stored.
    pub(crate) stored: LitStr,
    /// The other names, oldest first.
    pub(crate) later: Vec<String>,
}

impl Names {
    pub(crate) fn new(earlier: &[LitStr], current: LitStr) -> Result<Self> {
        let Some(stored) = earlier.first() else { return Ok(Self { stored: current, later: Vec::new() }) };
        let mut later = Vec::new();
        for literal in earlier.iter().chain([&current]) {
            let name = literal.value();
            // The descriptor separates the later names with commas.
            if name.is_empty() || name.contains(',') {
                return Err(Error::new(literal.span(), "with `was`, a name must not be empty or contain a comma"));
            }
            if name != stored.value() && !later.contains(&name) {
                later.push(name);
            }
        }
        Ok(Self { stored: stored.clone(), later })
    }
}
