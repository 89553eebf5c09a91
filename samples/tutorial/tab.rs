use abide::prelude::*;

use super::card::Card;
use super::till::Till;

/// A menu item.
#[derive(Serialize, Deserialize)]
pub struct Item {
    pub name: String,
    pub cents: u64,
}

/// The unpaid orders of one table. The key is the table number.
#[object]
pub struct Tab {
    cents: u64,
}

#[handlers]
impl Tab {
    /// Adds an item and returns the new total.
    fn order(&mut self, _cx: &mut Turn, item: Item) -> u64 {
        self.cents += item.cents;
        self.cents
    }

    /// Returns the unpaid amount.
    fn total(&self, _cx: &Read) -> u64 {
        self.cents
    }

    /// Pays by card and returns the receipt number.
    #[handler(journal_retention = "1d")]
    async fn pay(&mut self, cx: &mut Flow) -> Result<String, Terminal> {
        let cents = self.cents;
        let receipt = cx.service::<Card>().charge(cents).await.or_terminal()?;
        self.cents = 0;
        cx.object::<Till>("main").take(cents).send();
        // The printer is slow.
        cx.sleep(Duration::from_secs(5)).await?;
        Ok(receipt)
    }
}
