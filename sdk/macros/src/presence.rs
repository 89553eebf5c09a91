//! The options `presence` and `occupied`, which let clients join a read handler as members.

use proc_macro2::{Ident, TokenStream};
use quote::{quote, quote_spanned};
use syn::meta::ParseNestedMeta;
use syn::spanned::Spanned as _;
use syn::{Error, LitStr, Path, Result, Token, Type};

use crate::signature::{Shape, Signature};

/// The presence options of one handler.
#[derive(Default)]
pub(crate) struct PresenceArgs {
    /// The type of a member's value. `None` for a handler without presence.
    pub(crate) value: Option<Type>,
    /// The method that `occupied` names.
    pub(crate) occupied: Option<Ident>,
    /// The stored name of that method. It is known once the whole block is parsed.
    pub(crate) occupied_name: Option<LitStr>,
}

impl PresenceArgs {
    /// Parses `presence = Cursor`.
    pub(crate) fn read_value(&mut self, meta: &ParseNestedMeta<'_>) -> Result<()> {
        if self.value.is_some() {
            return Err(meta.error("`presence` is set twice"));
        }

        let advice = "name the type of a member's value: `presence = Cursor`, or `presence = ()` for none";
        if !meta.input.peek(Token![=]) {
            return Err(meta.error(advice));
        }
        let value = meta.value()?.parse().map_err(|error| Error::new(error.span(), advice))?;
        self.value = Some(value);
        Ok(())
    }

    /// Parses `occupied = set_open` or `occupied = Self::set_open`.
    pub(crate) fn read_occupied(&mut self, meta: &ParseNestedMeta<'_>) -> Result<()> {
        if self.occupied.is_some() {
            return Err(meta.error("`occupied` is set twice"));
        }

        let advice = "name a method of this block, without quotes: `occupied = set_open`";
        let path: Path = meta.value()?.parse().map_err(|error| Error::new(error.span(), advice))?;
        let names: Vec<&Ident> = path.segments.iter().map(|segment| &segment.ident).collect();
        let method = match names[..] {
            [method] => method,
            [owner, method] if owner == "Self" => method,
            _ => return Err(Error::new(path.span(), advice)),
        };
        self.occupied = Some(method.clone());
        Ok(())
    }

    /// Refuses options that do not fit their handler.
    pub(crate) fn check(&self, shape: Shape, is_stream: bool, is_anonymous: bool) -> Result<()> {
        let Some(value) = &self.value else {
            let Some(method) = &self.occupied else { return Ok(()) };
            let message = "`occupied` reports the members of this handler: add `presence = Type`, or `presence = ()`";
            return Err(Error::new(method.span(), message));
        };

        let message = if shape != Shape::SharedTurn {
            "a read handler of an object admits the members: `presence` needs `fn name(&self, cx: &Read)`"
        } else if is_stream {
            "a stream has no members: put `presence` on another read handler, which returns a member's info"
        } else if is_anonymous {
            "callers without a token cannot be members: remove `anonymous` or `presence`"
        } else {
            return Ok(());
        };
        Err(Error::new(value.span(), message))
    }

    /// Adds the presence to `options`, which is the expression of an `abide::service::Options`.
    pub(crate) fn add_to(&self, options: TokenStream) -> TokenStream {
        let Some(value) = &self.value else { return options };

        let support = quote!(::abide::__private::macro_support);
        let occupied = match &self.occupied_name {
            Some(name) => quote!(::core::option::Option::Some(#name)),
            None => quote!(::core::option::Option::None),
        };
        quote!(#support::with_presence(#options, (&#support::PayloadOf::<#value>::new()).taken(), #occupied))
    }

    /// Generates the checks that need types, or the outcome of `#[cfg]`.
    pub(crate) fn requirement(&self, entity: &Ident) -> Option<TokenStream> {
        let value = self.value.as_ref()?;
        let span = value.span();
        let entity = Ident::new(&entity.to_string(), span);

        // A `#[cfg]` may remove the turn and keep this handler.
        let turn = self.occupied.as_ref().filter(|_| self.occupied_name.is_some());
        let turn_exists = turn.map(|method| quote!(let _ = #entity::#method;));
        Some(quote_spanned! {span=>
            ::abide::__private::macro_support::requires_presence::<#entity, #value>();
            #turn_exists
        })
    }
}

/// Returns the error for an `occupied` that names no handler of its block.
pub(crate) fn unknown_turn(method: &Ident) -> Error {
    let message = format!(
        "this block has no handler `{method}`: add \
         `#[handler(private)] fn {method}(&mut self, cx: &mut Turn, is_occupied: bool)`"
    );
    Error::new(method.span(), message)
}

/// Checks the handler that `occupied` names as `method`.
pub(crate) fn check_turn(method: &Ident, signature: &Signature, is_private: bool) -> Result<()> {
    let takes_bool = signature.argument.as_ref().is_some_and(|argument| is_bool(&argument.ty));

    let message = if signature.shape != Shape::ExclusiveTurn || !takes_bool {
        format!(
            "`occupied` runs a turn with one `bool`: write `fn {method}(&mut self, cx: &mut Turn, is_occupied: bool)`"
        )
    } else if !is_private {
        format!("any client could call `{method}` and forge a visit: mark it with `#[handler(private)]`")
    } else {
        return Ok(());
    };
    Err(Error::new(method.span(), message))
}

fn is_bool(ty: &Type) -> bool {
    match ty {
        Type::Path(path) => path.path.segments.last().is_some_and(|last| last.ident == "bool"),
        // A `macro_rules` wraps the types that it passes on.
        Type::Group(group) => is_bool(&group.elem),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use proc_macro2::TokenStream;

    const TURN: &str = "#[handler(private)] fn set_open(&mut self, cx: &mut Turn, is_open: bool) {}";
    const ROOM: &str = "#[handler(presence = Cursor, occupied = set_open)] fn viewers(&self, cx: &Read) {}";

    fn expanded(methods: &str) -> String {
        let block = format!("impl Board {{ {methods} }}").parse().unwrap();
        crate::handlers::expand(TokenStream::new(), block).unwrap().to_string()
    }

    fn assert_refused(methods: &str, advice: &str) {
        let code = expanded(methods);
        assert_eq!(code.matches("compile_error").count(), 1, "{methods}: {code}");
        assert!(code.contains(advice), "{methods}: {code}");
    }

    #[test]
    fn presence_on_an_unfit_handler_is_refused_with_its_remedy() {
        for (method, advice) in [
            ("#[handler(presence = u8)] fn h(&mut self, cx: &mut Turn) {}", "needs `fn name(&self, cx: &Read)`"),
            ("#[handler(presence = u8)] fn h(&self, cx: &mut Turn) {}", "needs `fn name(&self, cx: &Read)`"),
            ("#[handler(presence = u8)] async fn h(&self, cx: &mut Flow) {}", "needs `fn name(&self, cx: &Read)`"),
            ("#[handler(presence = u8)] fn h(&self, cx: &Read) -> &Log<u8> { &self.log }", "another read handler"),
            ("#[handler(presence = u8, anonymous)] fn h(&self, cx: &Read) {}", "remove `anonymous` or `presence`"),
            ("#[handler(presence)] fn h(&self, cx: &Read) {}", "`presence = ()` for none"),
            ("#[handler(presence = \"Cursor\")] fn h(&self, cx: &Read) {}", "`presence = ()` for none"),
            ("#[handler(presence = u8, presence = u8)] fn h(&self, cx: &Read) {}", "set twice"),
            ("#[handler(occupied = set_open)] fn h(&self, cx: &Read) {}", "add `presence = Type`"),
            ("#[handler(presence = u8, occupied = \"set_open\")] fn h(&self, cx: &Read) {}", "without quotes"),
            ("#[handler(presence = u8, occupied = Other::set_open)] fn h(&self, cx: &Read) {}", "of this block"),
        ] {
            assert_refused(&format!("{method} {TURN}"), advice);
        }
    }

    #[test]
    fn occupied_that_is_no_private_turn_with_a_bool_is_refused_with_its_remedy() {
        for (turn, advice) in [
            ("", "no handler `set_open`"),
            ("fn set_open(&mut self, is_open: bool) {}", "no handler `set_open`"),
            ("fn set_open(&mut self, cx: &mut Turn, is_open: bool) {}", "mark it with `#[handler(private)]`"),
            ("#[handler(private)] fn set_open(&mut self, cx: &mut Turn) {}", "a turn with one `bool`"),
            ("#[handler(private)] fn set_open(&mut self, cx: &mut Turn, count: u8) {}", "a turn with one `bool`"),
            ("#[handler(private)] fn set_open(&self, cx: &Read, is_open: bool) {}", "a turn with one `bool`"),
            ("#[handler(private)] async fn set_open(&mut self, cx: &mut Flow, is: bool) {}", "a turn with one `bool`"),
        ] {
            assert_refused(&format!("{ROOM} {turn}"), advice);
        }
    }

    #[test]
    fn occupied_of_a_renamed_turn_has_the_stored_name() {
        let room = ROOM.replace("set_open", "Self::set_open");
        let turn = TURN.replace("private", "private, was = \"open\"");
        let code = expanded(&format!("{room} {turn}")).replace(' ', "");

        assert!(!code.contains("compile_error"), "{code}");
        assert!(code.contains(".taken(),::core::option::Option::Some(\"open\"))"), "{code}");
    }

    #[test]
    fn block_without_presence_generates_no_code_for_it() {
        let code = expanded(&format!("fn viewers(&self, cx: &Read) {{}} {TURN}"));
        assert!(!code.to_lowercase().contains("presence"), "{code}");
    }
}
