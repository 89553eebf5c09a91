//! The drills that must stay quiet: the work of a healthy program.

use std::time::Duration;

use futures_util::future::join_all;
use hyper::Method;
use serde_json::{Value, json};

use super::site::{NATIVE, Program, Sample, Site, total};
use super::timeline::SCRAPES_PER_MINUTE;

const WEEK: Duration = Duration::from_hours(7 * 24);
const REMINDERS: usize = 4;
/// The reminders wait for their key until this scrape. That would raise an alert if their week counted as a wait.
const REMINDERS_END: usize = 4 * SCRAPES_PER_MINUTE;
/// The jobs of the burst, of which one ends each minute.
const BURST: usize = 15;
const MAILS_PER_SCRAPE: usize = 4;
/// One mail in this many needs a second attempt, which is 3 %.
const MAILS_PER_RETRY: usize = 33;

/// Sets timers and starts long sleeps, and then restarts the cluster a week later. Returns `false` if this machine
/// cannot shift clocks.
pub(super) async fn begin_last_week(site: &mut Site) -> bool {
    for Program { shop, till } in site.programs.clone() {
        site.send(&format!("/{shop}/renew/send"), Value::Null).await;
        for _ in 0..REMINDERS {
            let path = format!("/{till}/unbounded-reminders/remind/send?delay={}s", WEEK.as_secs());
            site.send(&path, json!(site.gate("reminders"))).await;
        }
    }

    let places = site.cluster.running();
    for place in &places {
        site.cluster.kill(*place);
        if !site.cluster.clock_ahead(*place, WEEK) {
            return false;
        }
    }
    site.cluster.restart_at_once(&places);
    site.cluster.wait_healthy().await;
    true
}

pub(super) async fn send_burst(site: &Site, Program { till, .. }: Program) {
    for job in 0..BURST {
        site.send(&format!("/{till}/unbounded-burst/print/send"), json!(site.gate(&format!("job-{job}")))).await;
    }
}

/// Lets the reminders and the jobs of the burst end when their time has come.
pub(super) fn open_gates(site: &Site, scrape: usize) {
    if scrape == REMINDERS_END {
        site.open_gate("reminders");
    }
    if let Some(job) = (scrape / SCRAPES_PER_MINUTE).checked_sub(1) {
        site.open_gate(&format!("job-{job}"));
    }
}

/// Sends the requests of 15 s: 30 % of the withdrawals are refused, 3 % of the mails are retried, and every
/// reservation is cancelled. Also, 30 % of the offers lapse, and jobs that poll overlap.
pub(super) async fn send_requests(site: &Site, Program { shop, .. }: Program, scrape: usize) {
    let withdrawal = site.call(format!("{shop}/withdraw"), json!(scrape % 10 >= 3));

    let mail_path = format!("/{shop}/mail/send");
    let numbers = scrape * MAILS_PER_SCRAPE..(scrape + 1) * MAILS_PER_SCRAPE;
    // Of the mails that name one file, only the first fails.
    let mishap = |number: usize| site.gate(&format!("mishap-{shop}-{}", number / MAILS_PER_RETRY));
    let mails = join_all(numbers.map(|number| site.send(&mail_path, json!(mishap(number)))));

    let reservation = async {
        let id = site.send(&format!("/{shop}/reserve/send"), Value::Null).await;
        site.accepted(|| site.admin().request(Method::PATCH, &format!("/invocations/{id}/cancel"))).await;
    };
    tokio::join!(withdrawal, mails, reservation);

    if shop == NATIVE.shop {
        site.call(format!("{shop}/offer"), json!(scrape % 10 >= 3)).await;
        if scrape.is_multiple_of(SCRAPES_PER_MINUTE) {
            site.send(&format!("/{shop}/poll/send"), Value::Null).await;
        }
    }
}

/// Checks that the metrics of nodes that ran since the first scrape show the quiet drills for what they are.
pub(super) fn check_metrics(samples: &[Sample], Program { shop, till }: Program, scrapes: usize) -> Result<(), String> {
    let [withdraw, mail, reserve, renew] =
        ["withdraw", "mail", "reserve", "renew"].map(|name| format!("{shop}/{name}"));
    let [print, remind] = ["print", "remind"].map(|name| format!("{till}/{name}"));
    let ended =
        |handler, outcome| total(samples, "abide_invocations_completed_total", handler, &[("outcome", outcome)]);
    let faults = |handler| total(samples, "abide_handler_faults_total", handler, &[]);
    let failed_attempts = |handler| total(samples, "abide_handler_failed_attempts_total", handler, &[]);
    let within = |handler, bound| total(samples, "abide_handler_duration_seconds_bucket", handler, &[("le", bound)]);
    let mails = scrapes * MAILS_PER_SCRAPE;

    let facts = [
        ("withdrawals were refused", ended(&withdraw, "failure") > 0),
        ("refusals are no faults", faults(&withdraw) == 0),
        ("all mails succeeded", ended(&mail, "success") == mails),
        ("the failed attempts of mails count", failed_attempts(&mail) >= mails / MAILS_PER_RETRY),
        ("sent flows have a duration", within(&mail, "3600") == mails),
        ("all reservations were cancelled", ended(&reserve, "cancelled") == scrapes),
        ("cancellations are no faults", faults(&reserve) == 0),
        ("the long sleep continues", within(&renew, "+Inf") == 0),
        ("a duration starts at the due time", within(&remind, "3600") == REMINDERS),
        ("the burst has drained", ended(&print, "success") == BURST),
        ("a duration includes the wait", within(&print, "5") < BURST && within(&print, "3600") == BURST),
    ];
    match facts.into_iter().find(|(_, holds)| !holds) {
        Some((fact, _)) => Err(format!("{shop}: not true that {fact}")),
        None => Ok(()),
    }
}
