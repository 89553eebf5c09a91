mod card;
mod tab;
#[cfg(test)]
mod tests;
mod till;

use card::{Card, CardReader};
use tab::Tab;
use till::Till;

fn server() -> abide::ServerBuilder {
    let reader = CardReader { file: "card.txt".into() };
    abide::Server::builder().bind::<Tab>().bind::<Till>().bind::<Card>().provide(reader)
}

fn main() -> std::process::ExitCode {
    server().serve()
}
