mod card;
mod closing;
mod tab;
#[cfg(test)]
mod tests;
mod till;

use card::{Card, CardReader};
use tab::Tab;
use till::Till;

fn server() -> abide::ServerBuilder {
    abide::Server::builder()
        .bind::<Tab>()
        .bind::<Till>()
        .bind::<Card>()
        .provide(CardReader { file: "card.txt".into() })
        .schedule(closing::closing())
}

fn main() -> std::process::ExitCode {
    server().serve()
}
