use abide::prelude::*;

/// A menu item.
#[derive(Serialize, Deserialize)]
struct Item {
    name: String,
    cents: u64,
}

/// The unpaid orders of one table. The key is the table number.
#[object]
struct Tab {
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
}

fn main() -> std::process::ExitCode {
    abide::Server::builder().bind::<Tab>().serve()
}
