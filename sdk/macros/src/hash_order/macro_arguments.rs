//! Finds the expressions among the arguments of a macro whose grammar is unknown, such as `json!`.

use proc_macro2::{Group, Spacing, TokenStream, TokenTree};
use quote::{ToTokens as _, quote};
use syn::parse::discouraged::Speculative as _;
use syn::parse::{ParseStream, Parser as _};
use syn::{Expr, Macro, Result};

use super::syntax::may_iterate;

/// The macros whose arguments are text.
const QUOTING_MACROS: &[&str] = &["parse_quote", "quote", "quote_spanned", "stringify"];

/// Applies `visit` to the outermost expressions in `called`.
pub(super) fn rewrite(called: &mut Macro, visit: &mut dyn FnMut(&mut Expr)) {
    let name = called.path.segments.last().map(|segment| segment.ident.to_string()).unwrap_or_default();
    if QUOTING_MACROS.contains(&name.as_str()) || !may_iterate(called.tokens.clone()) {
        return;
    }
    let rewritten = rewrite_tokens(called.tokens.clone(), visit);
    // Without a message of its own, an assertion would print the generated code.
    let prints_condition = matches!(name.as_str(), "assert" | "debug_assert") && called.parse_body::<Expr>().is_ok();
    called.tokens = if prints_condition {
        let condition = &called.tokens;
        quote!(#rewritten, "assertion failed: {}", ::core::stringify!(#condition))
    } else {
        rewritten
    };
}

fn rewrite_tokens(tokens: TokenStream, visit: &mut dyn FnMut(&mut Expr)) -> TokenStream {
    let parser = |input: ParseStream<'_>| rewrite_stream(input, visit);
    parser.parse2(tokens.clone()).unwrap_or(tokens)
}

fn rewrite_stream(input: ParseStream<'_>, visit: &mut dyn FnMut(&mut Expr)) -> Result<TokenStream> {
    let mut output = TokenStream::new();
    let mut may_begin = true;
    while !input.is_empty() {
        let ahead = input.fork();
        if may_begin && let Ok(mut expression) = ahead.parse::<Expr>() {
            input.advance_to(&ahead);
            visit(&mut expression);
            expression.to_tokens(&mut output);
            continue;
        }

        let token: TokenTree = input.parse()?;
        may_begin = match &token {
            TokenTree::Punct(punct) => {
                let is_joined = punct.spacing() == Spacing::Joint && !matches!(punct.as_char(), ',' | ';');
                punct.as_char() != '.' && !is_joined
            }
            _ => true,
        };
        match token {
            TokenTree::Group(group) if may_iterate(group.stream()) => {
                let mut rewritten = Group::new(group.delimiter(), rewrite_tokens(group.stream(), visit));
                rewritten.set_span(group.span());
                rewritten.to_tokens(&mut output);
            }
            other => other.to_tokens(&mut output),
        }
    }
    Ok(output)
}
