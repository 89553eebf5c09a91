//! The later build.

use abide::prelude::*;
use abide::{Log, Map};

use super::{BasketContents, Build, GATED_STEP, POINTS_KEY, POINTS_PER_PURCHASE, Receipt, nap};

const BUILD: Build = Build::New;

#[derive(Serialize, Deserialize)]
pub(crate) struct Purchase {
    pub(crate) request: u64,
    pub(crate) note: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
struct Profile {
    visits: u64,
    stamps: Option<u64>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Points {
    count: u64,
    unit: Option<String>,
}

#[object]
pub(crate) struct Basket {
    requests: Log<u64>,
    #[serde(alias = "total")]
    sum: u64,
    profile: Profile,
    points: Map<u8, Points>,
    stamps: u64,
    /// The number of each stamp, by request.
    stamped: Map<u64, u64>,
}

impl Basket {
    fn record(&mut self, request: u64) {
        self.requests.push(request);
        self.sum += 1;
        self.profile.visits += 1;
    }

    fn balance(&self) -> u64 {
        self.points.get(&POINTS_KEY).map_or(0, |points| points.count)
    }

    fn earn(&mut self, points: u64) {
        let count = self.balance() + points;
        self.points.insert(POINTS_KEY, Points { count, unit: None });
    }
}

#[handlers]
impl Basket {
    fn buy(&mut self, _cx: &mut Turn, purchase: Purchase) -> Receipt {
        self.record(purchase.request);
        self.earn(POINTS_PER_PURCHASE);
        self.stamps += 1;
        self.stamped.insert(purchase.request, self.stamps);
        *self.profile.stamps.get_or_insert_default() += 1;
        Receipt { started_on: BUILD, ended_on: BUILD, is_stamped: true }
    }

    async fn reserve(&mut self, cx: &mut Flow, purchase: Purchase) -> Result<Receipt, Terminal> {
        let request = purchase.request;
        let started_on = cx.run("start", || async { Ok(BUILD) }).await?;
        self.record(request);
        cx.object::<Self>(cx.key()).remind(purchase).send();
        self.earn(1);
        cx.sleep(nap(request)).await?;
        self.earn(POINTS_PER_PURCHASE - 1);
        Ok(Receipt { started_on, ended_on: BUILD, is_stamped: false })
    }

    fn remind(&mut self, _cx: &mut Turn, _purchase: Purchase) {}

    fn contents(&self, _cx: &Read) -> BasketContents {
        BasketContents {
            requests: self.requests.iter().collect(),
            sum: self.sum,
            visits: self.profile.visits,
            points: self.balance(),
            stamped: self.stamped.iter().map(|(request, _)| request).collect(),
            stamps: self.stamps,
            profile_stamps: self.profile.stamps.unwrap_or_default(),
        }
    }
}

#[service]
pub(crate) struct Courier;

#[handlers]
impl Courier {
    #[handler(was = "deliver", retry(initial = "50ms", max_interval = "500ms"))]
    async fn dispatch(&self, cx: &mut Flow, purchase: Purchase) -> Result<Receipt, Terminal> {
        let started_on = cx.run("start", || async { Ok(BUILD) }).await?;
        cx.sleep(nap(purchase.request)).await?;
        if cx.changed("weighing") {
            cx.run(GATED_STEP, || async { Ok(()) }).await?;
        }
        cx.run("ship", || async { Ok(()) }).await?;
        cx.sleep(nap(purchase.request)).await?;
        Ok(Receipt { started_on, ended_on: BUILD, is_stamped: false })
    }
}
