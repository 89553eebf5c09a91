//! Features in combination with the ends of invocations, operators' orders, expiry, deploys and failovers.

mod joins;
mod limits;
mod schedules;
mod signals;
mod streams;
mod versions;
mod watches;

use abide::prelude::*;
use abide::testing::{OperatorOrder, OrderAnswer, OrderDeployment, World};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
pub(crate) const RESUME: OperatorOrder = OperatorOrder::Resume { deployment: OrderDeployment::Latest };
/// A key or name with characters that encodings often mishandle.
pub(crate) const ODD_TEXT: &str = "ä/\0\n🦀";

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Ending {
    Success,
    Error,
    Panic,
    Cancel,
    Kill,
}

impl Ending {
    pub(crate) const ALL: [Self; 5] = [Self::Success, Self::Error, Self::Panic, Self::Cancel, Self::Kill];

    /// Returns the result of a handler that reaches its last line.
    pub(crate) fn result(self) -> Result<(), Terminal> {
        match self {
            Self::Error => Err(Terminal::new(422, "refused")),
            Self::Panic => panic!("a bug"),
            Self::Success | Self::Cancel | Self::Kill => Ok(()),
        }
    }

    /// Cancels or kills `id`, if this ending needs an operator.
    pub(crate) async fn interrupt(self, world: &World, id: InvocationId) {
        match self {
            Self::Cancel => order(world, id, OperatorOrder::Cancel).await,
            Self::Kill => order(world, id, OperatorOrder::Kill).await,
            Self::Success | Self::Error | Self::Panic => {}
        }
    }
}

/// Carries out an order that must be accepted.
pub(crate) async fn order(world: &World, id: InvocationId, order: OperatorOrder) {
    let answer = world.control(id, order).await.unwrap();
    assert!(!matches!(answer, OrderAnswer::Refused(_) | OrderAnswer::NotFound), "{answer:?}");
    world.settle().await;
}
