//! Checks the page's scripts against the types that the desk's OpenAPI documents yield.

use std::fs;
use std::path::Path;
use std::process::Command;

use e2e::{Program, in_ci, report};
use serde_json::{Value, json};

use crate::app;
use crate::credentials::admin_token;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{command:?}\n{stdout}\n{stderr}");
}

#[tokio::test]
async fn page_with_generated_types_passes_tsc() {
    let root = Path::new(ROOT);
    let tools = root.join("sdk/typescript/node_modules/.bin");
    if !tools.exists() {
        assert!(!in_ci(), "the TypeScript tools are not installed; `ops/ci/lint.sh` installs them");
        return report("desk: types SKIPPED; `ops/ci/lint.sh` installs the tools");
    }
    let program = Program::new(app("desk")).env("ABIDE_PARTITIONS", "1");
    let process = program.start();
    let page = program.path("page");
    fs::create_dir_all(page.join("api")).unwrap();
    for entry in fs::read_dir(root.join("samples/src/desk/page")).unwrap() {
        let path = entry.unwrap().path();
        if path.is_file() {
            fs::copy(&path, page.join(path.file_name().unwrap())).unwrap();
        }
    }
    for service in ["Answer", "Customer", "Ticket"] {
        let request = process.admin.get(&format!("/services/{service}/openapi"));
        let document: Value = request.header("authorization", format!("Bearer {}", admin_token(&program))).ok().await;
        fs::write(page.join("api/openapi.json"), document.to_string()).unwrap();
        run(Command::new(tools.join("openapi-typescript"))
            .args(["api/openapi.json", "--default-non-nullable=false", "-o", &format!("api/{service}.d.ts")])
            .current_dir(&page));
    }
    let settings = json!({ "extends": root.join("ops/ci/tsconfig.json"), "compilerOptions": { "types": [] } });
    fs::write(page.join("tsconfig.json"), settings.to_string()).unwrap();
    run(Command::new(root.join("target/lint/node_modules/.bin/tsc")).current_dir(&page));
}
