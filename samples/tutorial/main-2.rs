mod card;
mod tab;
#[cfg(test)]
mod tests;
mod till;

use card::Card;
use tab::Tab;
use till::Till;

fn server() -> abide::ServerBuilder {
    abide::Server::builder().bind::<Tab>().bind::<Till>().bind_with(|| Card::new("card.txt".into()))
}

fn main() -> std::process::ExitCode {
    server().serve()
}
