//! Delivery orders. Each is one flow, which waits until a turn accepts or withdraws it.

use std::process::ExitCode;

use abide::prelude::*;

/// Longer than any test, so that every order gets its answer from a turn.
const ANSWER_TIME: Duration = Duration::from_secs(3600);

#[object]
struct Purse {
    cents: i64,
}

#[handlers]
impl Purse {
    fn add(&mut self, _cx: &mut Turn, cents: i64) {
        self.cents += cents;
    }

    fn cents(&self, _cx: &Read) -> i64 {
        self.cents
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
enum DeliveryStage {
    #[default]
    New,
    Waiting,
    Accepted,
    Withdrawn,
    Unanswered,
}

#[object]
struct DeliveryOrder {
    stage: DeliveryStage,
}

#[handlers]
impl DeliveryOrder {
    /// Charges the customer, and then pays the kitchen or refunds the price.
    async fn place(&mut self, cx: &mut Flow, (customer, cents): (String, i64)) -> Result<DeliveryStage, Terminal> {
        cx.object::<Purse>(&customer).add(-cents).await?;
        self.stage = DeliveryStage::Waiting;

        let answer = cx.timeout(ANSWER_TIME, cx.until(self, |order| order.stage != DeliveryStage::Waiting)).await;
        if !matches!(answer, Ok(Ok(()))) {
            self.stage = DeliveryStage::Unanswered;
        }

        let payee = if self.stage == DeliveryStage::Accepted { "kitchen" } else { customer.as_str() };
        cx.object::<Purse>(payee).add(cents).await?;
        Ok(self.stage)
    }

    fn accept(&mut self, _cx: &mut Turn) -> Result<(), Terminal> {
        self.decide(DeliveryStage::Accepted)
    }

    fn withdraw(&mut self, _cx: &mut Turn) -> Result<(), Terminal> {
        self.decide(DeliveryStage::Withdrawn)
    }

    fn decide(&mut self, stage: DeliveryStage) -> Result<(), Terminal> {
        if self.stage != DeliveryStage::Waiting {
            return Err(Terminal::new(409, format!("the order is {:?}", self.stage)));
        }
        self.stage = stage;
        Ok(())
    }
}

pub(crate) fn serve() -> ExitCode {
    abide::Server::builder().bind::<Purse>().bind::<DeliveryOrder>().serve()
}
