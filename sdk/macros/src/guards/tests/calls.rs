//! Calls of methods that lack `#[abide::helper]`.

use super::{assert_accepted, assert_one_error, assert_refused, check_in_file, errors_of_helper, flow};
use crate::guards::check_block_in;
use crate::guards::source::{MARKER, Source};

const PLAIN: &str = "impl Shop { pub(crate) async fn wait(&mut self, cx: &Flow) {} }";
const CREDIT: &str = "fn credit(&mut self, _cx: &mut Turn, amount: i64) {}";

#[test]
fn call_of_a_plain_method_in_any_spelling_is_refused() {
    let bodies = [
        "self.wait(cx).await",
        "Self::wait(self, cx).await",
        "Shop::wait(&mut *self, &*cx).await",
        "cx.timeout(SECOND, self.wait(cx)).await",
        "let cx = &*cx; let waiting = self.wait(cx); waiting.await",
        "assert!(self.wait(cx).await.is_ok());",
    ];
    assert_refused("`wait` cannot commit", &bodies.map(|body| (PLAIN, body)));

    let helper = "async fn review(&mut self, cx: &Flow) { self.wait(cx).await }";
    assert_one_error(&errors_of_helper(PLAIN, helper), "#[abide::helper]", helper);
}

#[test]
fn call_of_a_method_that_commits_or_cannot_change_self_is_accepted() {
    let files = [
        "impl Shop { #[abide::helper] async fn wait(&mut self, cx: &Flow) {} }",
        "impl Waits for Shop { #[helper] async fn wait(&mut self, cx: &Flow) {} }",
        "impl Shop { #[abide::unchecked] async fn wait(&mut self, cx: &Flow) {} }",
        "impl Shop { async fn wait(&self, cx: &Flow) {} }",
        "impl Shop { fn wait(&mut self, cx: &Flow) -> Slept {} }",
        "impl Other { async fn wait(&mut self, cx: &Flow) {} }",
        "#[handlers(version = 1)] impl Shop { async fn wait(&mut self, cx: &mut Flow) {} }",
        &format!("mod old {{ {PLAIN} }} impl Shop {{ #[helper] async fn wait(&mut self, cx: &Flow) {{}} }}"),
    ];
    assert_accepted(&files.map(|items| (items, "self.wait(cx).await")));
    assert_accepted(&[(PLAIN, "cx.run(NAME, || self.wait(cx)).await"), (PLAIN, "Other::wait(self, cx).await")]);
}

#[test]
fn plain_method_in_a_child_module_is_refused() {
    let folder = std::env::temp_dir().join(format!("abide-guards-{}", std::process::id()));
    std::fs::create_dir_all(folder.join("shop")).unwrap();
    std::fs::write(folder.join("shop/waits.rs"), PLAIN).unwrap();
    let block = format!("impl Shop {{ {} }}", flow("self.wait(cx).await"));
    let source = Source::new(Some(folder.join("shop.rs")), format!("mod waits; #[handlers] {MARKER} {block}"));

    let errors = check_block_in(&source, &mut syn::parse_str(&block).unwrap(), false);
    std::fs::remove_dir_all(folder).unwrap();
    assert_one_error(&errors.iter().map(ToString::to_string).collect::<Vec<_>>(), "`wait` cannot commit", &block);
}

#[test]
fn call_of_a_handler_without_attribute_in_any_spelling_is_refused() {
    for call in
        ["self.credit(cx, 5)", "Self::credit(self, cx, 5)", "Shop::credit(self, cx, 5)", "vec![self.credit(cx, 5)]"]
    {
        let (errors, _) =
            check_in_file("BLOCK", &format!("fn redeem(&mut self, cx: &mut Turn) {{ {call}; }} {CREDIT}"));
        assert_one_error(&errors, "clients can call `credit` directly, and skip `redeem`", call);
    }
    let methods = format!("{} async fn pay(&self, cx: &mut Flow) {{}}", flow("self.pay(cx).await"));
    assert_one_error(&check_in_file("BLOCK", &methods).0, "#[handler]", &methods);

    let helper = "fn redeem(&mut self, cx: &mut Turn) { self.credit(cx, 5) }";
    assert_one_error(&errors_of_helper(&format!("#[handlers] impl Shop {{ {CREDIT} }}"), helper), "#[handler]", helper);
}

#[test]
fn call_of_a_declared_or_unreachable_handler_is_accepted() {
    let redeem = "fn redeem(&mut self, cx: &mut Turn) { self.credit(cx, 5); }";
    for (file, methods) in [
        ("BLOCK", format!("{redeem} #[abide::helper] {CREDIT}")),
        ("BLOCK", format!("{redeem} #[handler] {CREDIT}")),
        ("BLOCK", format!("{redeem} #[handler(private)] {CREDIT}")),
        ("#[object(private)] struct Shop; BLOCK", format!("{redeem} {CREDIT}")),
        ("BLOCK", format!("fn redeem(&mut self, cx: &mut Turn) {{ cx.object::<Self>(K).credit(5).send(); }} {CREDIT}")),
        ("BLOCK", "fn credit(&mut self, cx: &mut Turn, n: i64) { if n > 0 { self.credit(cx, n - 1) } }".to_owned()),
    ] {
        assert_eq!(check_in_file(file, &methods).0, [""; 0], "{methods}");
    }
}
