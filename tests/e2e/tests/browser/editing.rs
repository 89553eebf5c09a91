//! Forms that repeat calls and change schedules.

use serde_json::Value;

use super::{add_schedule, idle, invocation, ui};

#[tokio::test]
async fn forms_rerun_calls_edit_schedules_and_resend_letters() {
    let Some((_program, process, browser)) = idle().await else { return };
    process.ingress.json("/Report/export", 3).expect().await;
    let first_export = ui(&process, &invocation(&process.admin, "handler=export").await);
    browser.open(&first_export).await;
    browser.click("", "Run again").await;
    browser.click("", "write row 3 (entry 5)").await;
    browser.write("", "value", "4").await;
    browser.click("", "Start invocation").await;
    browser.sees("needs the stored journal and the same input").await;
    browser.write("", "value", "3").await;
    browser.click("", "Start invocation").await;
    browser.sees("Restarted from").await;
    browser.click("", "Run again").await;
    browser.write("", "value", "5").await;
    browser.click("", "Start invocation").await;
    browser.sees("Result 5").await;
    browser.open(&first_export).await;
    browser.sees("This invocation was already run again").await;
    browser.click("", "Run again").await;
    browser.click("", "Run once more").await;
    browser.sees("Restarted from").await;

    add_schedule(&process).await;
    browser.click("", "Schedules").await;
    browser.sees("Declared in the code").await;
    browser.click("yearly-report", "Edit").await;
    browser.write("", "when", "often").await;
    browser.write("", "value", "1").await;
    browser.click("", "Save").await;
    browser.sees("Couldn't save yearly-report").await;
    browser.write("", "when", "0 7 2 * *").await;
    browser.click("", "Save").await;
    browser.sees("0 7 2 * * UTC").await;
    assert_eq!(process.admin.get("/schedules/yearly-report").ok::<Value>().await["input"], 1);
    browser.click("yearly-report", "More actions").await;
    browser.click("yearly-report", "Run now").await;
    browser.click("", "Start run").await;
    browser.sees("1 run").await;

    process.ingress.json("/Checkout/refund/send", 7).expect().await;
    browser.click("", "Dead letters").await;
    browser.click("refund of 7", "Send again").await;
    browser.click("", "Send letter").await;
    browser.sees("Sent the letter again").await;
    browser.open(&ui(&process, "/invocations?filter=refund+of+7")).await;
    browser.sees("2 matches").await;
}
