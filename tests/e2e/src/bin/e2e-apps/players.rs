//! Objects with a unique field.

use std::process::ExitCode;

use abide::prelude::*;

#[object]
struct Player {
    #[index(unique)]
    nickname: Option<String>,
}

#[handlers]
impl Player {
    fn claim(&mut self, _cx: &mut Turn, nickname: String) {
        self.nickname = Some(nickname);
    }

    fn release(&mut self, _cx: &mut Turn) {
        self.nickname = None;
    }

    fn nickname(&self, _cx: &Read) -> Option<String> {
        self.nickname.clone()
    }
}

pub(crate) fn serve() -> ExitCode {
    abide::Server::builder().bind::<Player>().serve()
}
