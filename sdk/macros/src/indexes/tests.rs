use crate::entity::{self, Role};

fn expand(role: Role, options: &str, item: &str) -> Result<String, String> {
    let expanded = entity::expand(role, options.parse().unwrap(), item.parse().unwrap());
    expanded.map(|code| code.to_string()).map_err(|error| error.to_string())
}

#[test]
fn index_with_bad_arguments_is_refused_with_advice() {
    let nine: String = (0..9).map(|number| format!("index(i{number}(a)),")).collect();
    for (options, advice) in [
        ("index", "start with the name"),
        ("index(a, b)", "start with the name"),
        ("index(i())", "1 to 4 fields"),
        ("index(i(a, b, c, d, e))", "1 to 4 fields"),
        ("index(i(a, a))", "`a` twice"),
        ("index(i(z))", "no field `z`; it has `a`, `b`"),
        ("index(i(a), sparse)", "an index takes `counted`"),
        ("index(i(a), unique)", "write `Option<…>`"),
        ("index(i(a, b), unique)", "join the values"),
        ("index(i(a), j(b))", "its own `index(…)`"),
        ("index(i(a), public, authorize = f, authorize = g)", "set twice"),
        ("index(i(a)), index(i(b))", "another index named `i`"),
        ("index(by_e(a))", "another index named `by_e`"),
        ("index(i(a.cents))", "nested field"),
        (nine.as_str(), "up to 8 indexes"),
        ("index(i(a), authorize = f)", "add `public`"),
        ("index(i(a), require = \"agent\")", "add `public`"),
        ("index(i(a), public), authorize = f", "its own `authorize"),
        ("index(i(a), anonymous)", "needs `public`"),
        ("index(i(a), public, anonymous, require = \"agent\")", "excludes `require`"),
        ("index(i(a), public), private", "remove `public`"),
    ] {
        let error = expand(Role::Object, options, "struct S { a: u8, b: u8, c: u8, d: u8, #[index] e: u8 }");
        assert!(error.as_ref().unwrap_err().contains(advice), "{options}: {error:?}");
    }
    assert!(expand(Role::Service, "", "struct S { #[index] a: u8 }").unwrap_err().contains("no state"));
}

#[test]
fn unique_field_compiles_only_in_an_object() {
    let item = "struct S { #[index(unique)] a: std::option::Option<u8> }";
    assert!(expand(Role::Object, "", item).unwrap().contains("is_unique : true"));
    assert!(expand(Role::Workflow, "", item).unwrap_err().contains("the workflow's key"));
}

#[test]
fn field_whose_stored_form_is_unknown_is_refused() {
    for (attribute, advice) in [
        ("serde(alias = \"old\")", "serde(rename"),
        ("serde(skip)", "`skip`"),
        ("serde(skip_serializing)", "`skip_serializing`"),
        ("serde(skip_deserializing)", "`skip_deserializing`"),
        ("serde(flatten)", "`flatten`"),
        ("serde(default, with = \"m\")", "`with`"),
        ("serde(serialize_with = \"f\")", "`serialize_with`"),
        ("serde(deserialize_with = \"f\")", "`deserialize_with`"),
        ("serde_as(as = \"DisplayFromStr\")", "`serde_as`"),
        ("serde(rename(serialize = \"b\"))", "stored name"),
        ("cfg_attr(test, serde(skip))", "stored name"),
    ] {
        let error = expand(Role::Workflow, "", &format!("struct S {{ #[index] #[{attribute}] a: u8 }}")).unwrap_err();
        assert!(error.contains(advice), "{attribute}: {error}");
    }
    let converted = expand(Role::Object, "", "#[serde(from = \"Old\")] struct S { #[index] a: u8 }");
    assert!(converted.unwrap_err().contains("stored name"));
}

#[test]
fn attribute_of_a_derived_index_operator_is_left_alone() {
    let code = expand(Role::Object, "", "#[derive(derive_more::Index)] struct S { #[index] a: Vec<u8> }").unwrap();
    assert!(code.contains("[index]") && !code.contains("by_a"), "{code}");
}

#[test]
fn derive_for_a_type_without_a_stored_order_is_refused() {
    for (item, advice) in [
        ("enum E { A, B(u8) }", "`B` has fields"),
        ("enum E { A, #[serde(other)] B }", "`other`"),
        ("enum E { A, #[serde(skip)] B }", "`skip`"),
        ("#[serde(tag = \"kind\")] enum E { A }", "`tag`"),
        ("#[serde(untagged)] enum E { A }", "`untagged`"),
        ("#[serde(from = \"String\")] enum E { A }", "`from`"),
        ("#[serde(into = \"String\")] struct N(u8);", "`into`"),
        ("struct N(#[serde(with = \"m\")] u8);", "`with`"),
        ("struct N(u8, u8);", "newtypes"),
        ("struct N { a: u8 }", "newtypes"),
        ("struct N<T>(T);", "generic"),
    ] {
        let error = crate::index_value::expand(item.parse().unwrap()).unwrap_err().to_string();
        assert!(error.contains(advice), "{item}: {error}");
    }
}
