use abide::prelude::*;

/// The back room. Its key is a day.
#[object]
pub struct Room {
    guest: Option<String>,
    webhook: Option<String>,
}

#[handlers]
impl Room {
    /// Holds the room until the deposit arrives, and returns its amount.
    #[handler(journal_retention = "1d")]
    async fn book(&mut self, cx: &mut Flow, guest: String) -> Result<u64, Terminal> {
        if self.guest.is_some() {
            return Err(Terminal::new(409, "the room is taken"));
        }
        let (id, deposit) = cx.awakeable::<u64>();
        self.guest = Some(guest);
        self.webhook = Some(id.to_string());
        let paid = cx.timeout(Duration::from_secs(600), deposit).await.unwrap_or_else(|late| Err(late.into()));
        self.webhook = None;
        if paid.is_err() {
            self.guest = None;
        }
        paid
    }

    /// For this tutorial only: a real program sends the id to its payment provider in a step.
    fn webhook(&self, _cx: &Read) -> Option<String> {
        self.webhook.clone()
    }
}

#[cfg(test)]
mod tests {
    use abide::testing::World;

    use super::Room;

    #[abide::test(bind(Room), cancel_at_every_await)]
    async fn room_without_a_deposit_is_released(world: World) {
        world.client().object::<Room>("friday").book("Ada".into()).await.unwrap_err();
        assert_eq!(world.state::<Room>("friday").guest, None);
    }
}
