extern crate abide_sdk as abide;

use abide::prelude::*;

struct HttpClient;

#[object]
struct Parcel {
    #[serde(skip)]
    http: HttpClient,
}

#[service]
#[derive(Default)]
struct Mailer {
    http: abide::Provided<HttpClient>,
}

fn main() {}
