//! The earlier build.

use abide::prelude::*;
use abide::{Log, Map};

use super::{Build, POINTS_KEY, POINTS_PER_PURCHASE, Receipt, nap};

const BUILD: Build = Build::Old;

#[derive(Serialize, Deserialize)]
pub(crate) struct Purchase {
    request: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct Profile {
    visits: u64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Points {
    count: u64,
}

#[object]
pub(crate) struct Basket {
    requests: Log<u64>,
    total: u64,
    profile: Profile,
    points: Map<u8, Points>,
}

impl Basket {
    fn record(&mut self, request: u64) {
        self.requests.push(request);
        self.total += 1;
        self.profile.visits += 1;
    }

    fn balance(&self) -> u64 {
        self.points.get(&POINTS_KEY).map_or(0, |points| points.count)
    }

    fn earn(&mut self, points: u64) {
        let count = self.balance() + points;
        self.points.insert(POINTS_KEY, Points { count });
    }
}

#[handlers]
impl Basket {
    fn buy(&mut self, _cx: &mut Turn, purchase: Purchase) -> Receipt {
        self.record(purchase.request);
        self.earn(POINTS_PER_PURCHASE);
        Receipt { started_on: BUILD, ended_on: BUILD, is_stamped: false }
    }

    async fn reserve(&mut self, cx: &mut Flow, purchase: Purchase) -> Result<Receipt, Terminal> {
        let request = purchase.request;
        let started_on = cx.run("start", || async { Ok(BUILD) }).await?;
        // The read is outside of the macro, so that the log level does not change the run.
        let balance = self.balance();
        tracing::trace!(balance, "reserving");
        self.record(request);
        cx.object::<Self>(cx.key()).remind(purchase).send();
        self.earn(1);
        cx.sleep(nap(request)).await?;
        self.earn(POINTS_PER_PURCHASE - 1);
        Ok(Receipt { started_on, ended_on: BUILD, is_stamped: false })
    }

    fn remind(&mut self, _cx: &mut Turn, _purchase: Purchase) {}
}

#[service]
pub(crate) struct Courier;

#[handlers]
impl Courier {
    #[handler(retry(initial = "50ms", max_interval = "500ms"))]
    async fn deliver(&self, cx: &mut Flow, purchase: Purchase) -> Result<Receipt, Terminal> {
        let started_on = cx.run("start", || async { Ok(BUILD) }).await?;
        cx.sleep(nap(purchase.request)).await?;
        cx.run("ship", || async { Ok(()) }).await?;
        cx.sleep(nap(purchase.request)).await?;
        Ok(Receipt { started_on, ended_on: BUILD, is_stamped: false })
    }
}
