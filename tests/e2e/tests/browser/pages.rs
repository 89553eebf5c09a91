//! Properties of all pages: accessibility, size, use without the script, and roles.

use e2e::{Browser, Process, Program, in_ci, report, wait};
use serde_json::{Value, json};

use super::{AXE, idle, invocation, ui};
use crate::app;

const FIRST_LOAD_BYTES_MAX: u64 = 60_000;

/// Starts the sample's scenarios. Returns each page with a text that it must show.
async fn pages(process: &Process) -> Vec<(String, &'static str)> {
    process.ingress.post("/Trouble/make").expect().await;
    process.ingress.json("/Order/a/add", "lamp").expect().await;
    process.ingress.json("/Checkout/refund/send", 7).expect().await;
    let letter = wait::until("the refund is a dead letter", || async {
        let letter = &process.admin.get("/deadletters").ok::<Value>().await["deadletters"][0];
        letter["partition"]
            .as_str()
            .map(|partition| format!("/deadletters/Checkout/{partition}/{}", letter["seq"]))
            .ok_or(())
    });
    let mut pages = vec![
        (letter.await, "declined"),
        (invocation(&process.admin, "status=paused").await, "4 failures since"),
        (invocation(&process.admin, "key=draft").await, "Timeline"),
    ];
    let fixed = [
        ("", "Activity"),
        ("/invocations", "Mail/send"),
        ("/deadletters", "declined"),
        ("/schedules", "monthly-report"),
        ("/services", "Checkout"),
        ("/services/Order", "Keep results for"),
        ("/objects?service=Order", "1 of 1 key"),
        ("/objects/Order/a", "[\"lamp\"]"),
        ("/cluster", "Partitions"),
        ("/sql", "SQL is not available"),
        ("/audit", "newest first"),
        ("/nothing", "Not found"),
    ];
    pages.extend(fixed.map(|(path, text)| (path.to_owned(), text)));
    pages
}

/// Checks the open page with axe-core in both themes, and checks the size and the origin of its resources.
pub(super) async fn audit(browser: &Browser) {
    let loaded = "return performance.getEntries().filter(entry => entry.encodedBodySize >= 0).map(entry => \
                  [entry.name, entry.name.startsWith(location.origin), entry.encodedBodySize])";
    let loaded: Vec<(String, bool, u64)> = serde_json::from_value(browser.run(loaded).await).unwrap();
    assert!(loaded.len() >= 3 && loaded.iter().all(|(_, is_local, _)| *is_local), "{loaded:?}");
    assert!(loaded.iter().map(|(.., bytes)| bytes).sum::<u64>() <= FIRST_LOAD_BYTES_MAX, "{loaded:?}");
    let Ok(axe) = std::fs::read_to_string(AXE) else {
        assert!(!in_ci(), "axe-core is not installed; `ops/ci/sdks.sh` installs it");
        return report("browser: axe-core SKIPPED; `ops/ci/sdks.sh` installs it");
    };
    browser.run(&axe).await;
    // A live update would replace elements during the check.
    browser.run("document.addEventListener('live:update', event => event.preventDefault())").await;
    // The themes differ only in colours.
    for (theme, rules) in
        [("light", ""), ("dark", "runOnly: ['cat.color'], rules: {'color-contrast-enhanced': {enabled: false}}")]
    {
        let script = format!(
            "document.documentElement.dataset.theme = '{theme}';
             return axe.run({{ resultTypes: ['violations'], {rules} }}).then(result =>
                 result.violations.map(rule => [rule.id, rule.nodes[0].html, rule.nodes[0].failureSummary]))"
        );
        assert_eq!(browser.run(&script).await, json!([]), "{theme}: {}", loaded[0].0);
    }
}

#[tokio::test]
async fn every_page_is_accessible_small_and_local() {
    let Some((_program, process, browser)) = idle().await else { return };
    browser.open(&ui(&process, "")).await;
    audit(&browser).await;
    for (path, text) in pages(&process).await {
        browser.open(&ui(&process, &path)).await;
        browser.sees(text).await;
        audit(&browser).await;
    }
    super::add_schedule(&process).await;
    browser.click("", "Schedules").await;
    browser.click("yearly-report", "Edit").await;
    browser.sees("Missed runs").await;
    audit(&browser).await;
    browser.open(&ui(&process, "/invocations?filter=status%3Dpaused")).await;
    browser.click("", "More actions").await;
    browser.click("", "Kill 1").await;
    browser.sees("Kill 1 invocation?").await;
    audit(&browser).await;
    browser.click("", "Kill 1 invocation").await;
    browser.sees("1 of 1 accepted").await;
    audit(&browser).await;
}

#[tokio::test]
async fn sql_editor_and_index_filter_show_accessible_results() {
    let Some(browser) = Browser::start().await else { return };
    let program = Program::new(env!("CARGO_BIN_EXE_e2e-sql"));
    let process = program.start();
    browser.open(&ui(&process, "/sql")).await;
    browser.write("", "query", "SELECT 6 * 7 AS answer").await;
    browser.click("", "Run query").await;
    browser.sees("answer 42").await;
    audit(&browser).await;

    for amount in [5, 50] {
        process.ingress.json(&format!("/Account/k{amount}/deposit"), amount).ok::<i64>().await;
    }
    browser.open(&ui(&process, "/objects?service=Account")).await;
    browser.click("", "Use an index").await;
    browser.click("", "by_balance").await;
    browser.sees("2 of 2 objects").await;
    browser.write("", "gte0", "10").await;
    browser.click("", "Find objects").await;
    browser.sees("1 of 1 object").await;
    audit(&browser).await;
}

#[tokio::test]
async fn pages_and_forms_work_without_the_script() {
    let Some(browser) = Browser::without_script().await else { return };
    let program = Program::new(app("trouble"));
    let process = program.start();
    for (path, text) in pages(&process).await {
        browser.open(&ui(&process, &path)).await;
        browser.sees(text).await;
        browser.sees("As of").await;
    }
    browser.open(&ui(&process, "/objects/Order/a")).await;
    browser.click("items", "Edit").await;
    browser.write("", "value", "[\"rug\"]").await;
    browser.click("", "Save").await;
    browser.sees("items [\"rug\"]").await;
}

#[tokio::test]
async fn viewer_gets_no_buttons_or_payloads_and_is_signed_out_by_revocation() {
    let Some(browser) = Browser::start().await else { return };
    let program = Program::new(app("trouble")).env("ABIDE_AUTH__REQUIRED", "true");
    let process = program.start();
    let admin =
        wait::until("the first token exists", || async { std::fs::read_to_string(program.data().join("admin-token")) })
            .await;
    let with = |token: &str, request: e2e::Sent| request.header("authorization", format!("Bearer {}", token.trim()));
    let created = with(&admin, process.admin.json("/tokens", json!({ "name": "ada", "role": "view" }))).expect().await;
    let token = created.field("token").as_str().unwrap().to_owned();
    with(&admin, process.ingress.post("/Trouble/make")).expect().await;
    let id = with(&admin, process.ingress.json("/Order/a/add/send", "lamp").key("k")).expect().await.invocation();
    for form in [&format!("of=invocation&order=purge&id={id}"), "of=invocations&order=kill&sure=1"] {
        let request = process.admin.post("/ui/do").header("content-type", "application/x-www-form-urlencoded");
        assert_eq!(with(&token, request.body(form.to_owned())).expect().await.status, 403, "{form}");
    }

    browser.open(&ui(&process, "/audit")).await;
    browser.sees("Sign in to Abide").await;
    audit(&browser).await;
    browser.write("", "token", &token).await;
    browser.click("", "Sign in").await;
    browser.sees(&format!("ada view Denied 403 PATCH /invocations/{id}/purge")).await;
    browser.sees("127.0.0.1 via n1").await;
    audit(&browser).await;
    let one = format!("/invocations/{id}");
    for path in ["/invocations", &one, "/objects/Order/a", "/schedules", "/services", "/services/Order", "/cluster", ""]
    {
        browser.open(&ui(&process, path)).await;
        browser.sees("ada Role: view").await;
        let html = browser.run("return document.querySelector('main').innerHTML").await;
        assert!(
            ["/ui/do", "lamp", "role=\"alert\""].iter().all(|part| !html.as_str().unwrap().contains(part)),
            "{path}: {html}"
        );
    }
    with(&admin, process.admin.request("DELETE".parse().unwrap(), "/tokens/ada")).expect().await;
    browser.sees("Sign in to Abide").await;
}
