//! Serves the reminders sample, with a digest for Ada every morning.

use std::process::ExitCode;

use abide::Schedule;
use samples::reminders::Reminders;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // Runs at 07:00 Berlin time all year. After downtime, one run replaces all missed ones.
    let digest = Schedule::cron("digest-ada", "0 7 * * *").zone("Europe/Berlin").call("Reminders", "digest").key("ada");
    abide::Server::builder()
        .bind::<Reminders>()
        .schedule(digest)
        .hint(|node| {
            let url = node.ingress_url();
            let admin = node.admin_url();
            format!(
                "\nTry:\n  \
                 curl {url}/Reminders/ada/remind --json '{{\"text\":\"water the plants\",\"in_seconds\":5}}'\n  \
                 curl {url}/Reminders/ada/open\n  \
                 curl {url}/Reminders/ada/rung\n  \
                 curl {admin}/schedules/digest-ada\n  \
                 curl {admin}/schedules/digest-ada/trigger -X PATCH\n  \
                 curl {url}/Reminders/ada/digests"
            )
        })
        .serve()
}
