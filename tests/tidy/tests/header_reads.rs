//! The macros know which methods of a context return no header. A handler that calls an unknown one stores credentials.

use crate::repository::{read, texts};

#[test]
fn methods_of_contexts_are_listed_unless_they_return_headers() {
    let listed = read("sdk/macros/src/header_reads.rs");
    let listed = listed.split_once("const HEADERLESS").unwrap().1.split_once("];").unwrap().0;
    let methods = context_methods();
    assert!(methods.iter().any(|method| method == "headers") && methods.iter().any(|method| method == "shield"));
    for method in methods {
        let is_listed = listed.contains(&format!("\"{method}\""));
        assert_eq!(is_listed, !method.starts_with("header"), "`{method}` in `HEADERLESS` of abide-macros");
    }
}

fn context_methods() -> Vec<String> {
    let mut methods = Vec::new();
    for (_, text) in texts("sdk/core/src", ".rs") {
        let mut is_in_context = false;
        for line in text.lines() {
            if line.starts_with("impl") || line == "}" {
                is_in_context = ["impl Flow {", "impl Turn {", "impl Read {"].contains(&line);
            }
            let signature = line.strip_prefix("    pub fn ").or_else(|| line.strip_prefix("    pub async fn "));
            let name = signature.filter(|_| is_in_context).and_then(|signature| signature.split(['(', '<']).next());
            methods.extend(name.map(str::to_owned));
        }
    }
    methods
}
