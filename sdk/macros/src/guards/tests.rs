//! Runs the checks on the text of a file. The tests of `abide-sdk` cover the parts that need the compiler.

mod calls;
mod changes;
mod foreign;

use quote::ToTokens as _;
use syn::ItemImpl;

use super::source::{MARKER, Source};
use super::{OwnMethods, check_block_in, check_method};

/// Checks `impl Shop { methods }` in a file where the block replaces the word `BLOCK`. Returns the errors and the block.
fn check_in_file(file: &str, methods: &str) -> (Vec<String>, String) {
    let block = format!("impl Shop {{ {methods} }}");
    let source = Source::new(None, file.replace("BLOCK", &format!("#[handlers] {MARKER} {block}")));
    let mut block: ItemImpl = syn::parse_str(&block).unwrap_or_else(|error| panic!("{error}: {methods}"));
    let errors = check_block_in(&source, &mut block, false);
    (errors.iter().map(ToString::to_string).collect(), block.to_token_stream().to_string())
}

fn flow(body: &str) -> String {
    format!("async fn order(&mut self, cx: &mut Flow, input: Input) -> Result<Output, Terminal> {{ {body} }}")
}

/// Returns the errors of a flow with `body`, in a file that also has `items`.
fn errors_of_flow(items: &str, body: &str) -> Vec<String> {
    check_in_file(&format!("{items} BLOCK"), &flow(body)).0
}

/// Returns the errors of a helper in an `impl` block without `#[handlers]`.
fn errors_of_helper(items: &str, helper: &str) -> Vec<String> {
    let marked = helper.replacen("fn ", &format!("{MARKER} fn "), 1);
    let source = Source::new(None, format!("{items} impl Shop {{ #[abide::helper] {marked} }}"));
    let errors = check_method(&source, &OwnMethods::of_file(&source), &mut syn::parse_str(helper).unwrap(), true);
    errors.iter().map(ToString::to_string).collect()
}

#[track_caller]
fn assert_one_error(errors: &[String], remedy: &str, code: &str) {
    let has_remedies = |error: &String| error.contains(remedy) && error.contains("#[abide::unchecked]");
    assert!(matches!(errors, [only] if has_remedies(only)), "{code}: {errors:?}");
}

#[track_caller]
fn assert_refused(remedy: &str, cases: &[(&str, &str)]) {
    for (items, body) in cases {
        assert_one_error(&errors_of_flow(items, body), remedy, body);
    }
}

#[track_caller]
fn assert_accepted(cases: &[(&str, &str)]) {
    for (items, body) in cases {
        assert_eq!(errors_of_flow(items, body), [""; 0], "{body}");
    }
}

#[test]
fn unchecked_statement_or_arm_is_accepted_and_loses_its_attribute() {
    let plain = "impl Shop { async fn wait(&mut self, cx: &Flow) {} } BLOCK";
    for body in [
        "#[abide::unchecked] let now = SystemTime::now(); Ok(now)",
        "#[abide::unchecked] self.at = SystemTime::now();",
        "#[unchecked] tokio::time::sleep(SECOND).await;",
        "#[abide::unchecked] tokio::select! { a = a => {} }",
        "#[abide::unchecked] self.wait(cx).await",
        "match input { #[abide::unchecked] 1 => Utc::now(), _ => EPOCH }",
        "let mut n = 0; cx.run(NAME, || async { #[abide::unchecked] { n += 1; } Ok(()) }).await?; Ok(n)",
    ] {
        let (errors, block) = check_in_file(plain, &flow(body));
        assert_eq!(errors, [""; 0], "{body}");
        assert!(!block.contains("unchecked"), "{block}");
    }
}

#[test]
fn unchecked_statement_does_not_cover_the_next_one() {
    assert_refused("Uuid::new_v4", &[("", "#[abide::unchecked] let a = Utc::now(); let b = Uuid::new_v4();")]);
}

#[test]
fn unchecked_method_is_accepted() {
    let method = format!("#[abide::unchecked] {}", flow("Ok(Utc::now())"));
    assert_eq!(check_in_file("BLOCK", &method).0, [""; 0]);
    assert_eq!(errors_of_helper("", &method), [""; 0]);
}
