//! A site, which reports its offline devices each night.

use std::sync::Arc;

use abide::prelude::*;

use crate::device::Device;
use crate::error::FleetError;
use crate::pager::Pager;

/// 02:00 in the site's zone.
const NIGHTLY: &str = "0 2 * * *";
/// Devices that one report names.
const REPORTED_MAX: u32 = 20;

// ANCHOR: site
#[object]
pub(crate) struct Site {
    zone: String,
    pager: abide::Provided<Arc<dyn Pager>>,
}

#[handlers]
impl Site {
    fn open(&mut self, cx: &mut Turn, zone: String) -> Result<(), FleetError> {
        cx.object::<Site>(cx.key()).report().set_repeating_timer("night", NIGHTLY, &zone)?;
        self.zone = zone;
        Ok(())
    }

    #[handler(private)]
    async fn report(&mut self, cx: &mut Flow) -> Result<(), FleetError> {
        let site = cx.key();
        let offline = cx.find(Device::by_status().eq(false).eq(site.as_str()).limit(REPORTED_MAX)).await?;
        if offline.hits.is_empty() {
            return Ok(());
        }
        let ids: Vec<String> = offline.hits.into_iter().map(|hit| hit.key).collect();
        let text = format!("offline devices include {}", ids.join(", "));
        let page = cx.run("page", || async { Ok(self.pager.send(&site, &text).await?) });
        Ok(page.retry(RetryPolicy::attempts(10)).await?)
    }
}
// ANCHOR_END: site
