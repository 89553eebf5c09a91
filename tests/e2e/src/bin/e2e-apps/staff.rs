//! The builds of a projected type. `BUILD` selects one, and `NAME` names its tables.

use std::process::ExitCode;

use abide::prelude::*;
use abide::service::Fields;
use abide::{Log, Postgres, Server};
use serde_json::Value;

macro_rules! staff {
    ($build:ident, $(#[$attribute:meta])* { $($fields:tt)* }) => {
        mod $build {
            use super::*;

            $(#[$attribute])*
            pub(super) struct Staff {
                pub(super) note: Option<String>,
                pub(super) notes: Log<String>,
                $($fields)*
            }

            #[handlers]
            impl Staff {
                fn set(&mut self, _cx: &mut Turn, note: String) {
                    self.notes.push(note.clone());
                    self.note = Some(note);
                }
            }
        }
    };
}

staff!(first, #[object] { salary: u32 });
staff!(flattened, #[object] { salary: u32, reviews: Log<u8>, #[serde(flatten)] contact: StaffContact });
staff!(widened, #[object] { salary: u64, seen: Value, born: Value });
staff!(migrated, #[object(migrate = parse_note)] { grade: u32 });
staff!(converted, #[object] #[serde(from = "StoredStaff")] { pub(super) letters: usize });

#[derive(Default, Serialize, Deserialize)]
struct StaffContact {
    phone: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StoredStaff {
    note: Option<String>,
    notes: Log<String>,
}

impl From<StoredStaff> for converted::Staff {
    fn from(StoredStaff { note, notes }: StoredStaff) -> Self {
        Self { letters: note.as_ref().map_or(0, String::len), note, notes }
    }
}

fn parse_note(fields: &mut Fields) {
    if fields.remove("salary").is_some() {
        let note: String = serde_json::from_slice(&fields["note"]).expect("a note is text");
        fields.insert("grade".to_owned(), note.parse::<u32>().expect("a note is a grade").to_string().into());
    }
}

pub(crate) fn serve() -> ExitCode {
    let database =
        Postgres::from_env("DATABASE_URL").name(std::env::var("NAME").unwrap_or_else(|_| "staff".to_owned()));
    let server = Server::builder();
    match std::env::var("BUILD").as_deref() {
        Ok("flattened") => server.bind::<flattened::Staff>().project::<flattened::Staff>(database),
        Ok("widened") => server
            .bind::<widened::Staff>()
            .accept_loss("Staff.reviews")
            .accept_loss("Staff.phone")
            .project::<widened::Staff>(database.timestamptz("seen").date("born").date("notes.value")),
        Ok("migrated") => server.bind::<migrated::Staff>().project::<migrated::Staff>(database),
        Ok("converted") => server.bind::<converted::Staff>().project::<converted::Staff>(database),
        Ok("unprojected") => server.bind::<first::Staff>(),
        _ => server.bind::<first::Staff>().project::<first::Staff>(database),
    }
    .serve()
}
