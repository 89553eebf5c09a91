//! Line icons on a grid of 16 by 16.

use maud::{Output, ToHtml, html};

/// The data of an SVG path.
#[derive(Clone, Copy)]
pub(crate) struct Icon(&'static str);

impl ToHtml for Icon {
    fn append_html_to(&self, output: &mut Output) {
        output.push(html! { svg class="icon" viewBox="0 0 16 16" aria-hidden="true" { path d=(self.0) {} } });
    }
}

pub(crate) const ARROW: Icon = Icon("M2.5 8h11m-4-4 4 4-4 4");
pub(crate) const BACK: Icon = Icon("M10 4 6 8l4 4");
pub(crate) const BOLT: Icon = Icon("M9 1.5 3.5 9H8l-1 5.5L12.5 7H8z");
pub(crate) const CHECK: Icon = Icon("m3 8.5 3.5 3.5 6.5-8");
pub(crate) const CLOCK: Icon = Icon("M8 2a6 6 0 1 0 0 12A6 6 0 0 0 8 2m0 3v3l2 1.5");
pub(crate) const CLOSE: Icon = Icon("m4 4 8 8m0-8-8 8");
pub(crate) const CODE: Icon = Icon("M4.5 5 1.5 8l3 3m7-6 3 3-3 3M9 3 7 13");
pub(crate) const COPY: Icon = Icon("M6 6h7.5v7.5H6zM3.5 10h-1V2.5H10v1");
pub(crate) const CUBE: Icon = Icon("m8 1.5 5.5 3.2v6.6L8 14.5l-5.5-3.2V4.7zM2.5 4.7 8 8l5.5-3.3M8 8v6.5");
pub(crate) const DOWN: Icon = Icon("m5 6.5 3 3 3-3");
pub(crate) const FLAG: Icon = Icon("M3.5 14V2.5h9l-2 3 2 3h-9");
pub(crate) const INFO: Icon = Icon("M8 2a6 6 0 1 0 0 12A6 6 0 0 0 8 2m0 5.5V11m0-5.9v.1");
pub(crate) const LETTER: Icon = Icon("M2 3.5h12v9H2zm0 1L8 9l6-4.5");
pub(crate) const LIST: Icon = Icon("M2 4h7M5 8h9M3.5 12h7");
pub(crate) const MENU: Icon = Icon("M2.5 4h11m-11 4h11m-11 4h11");
pub(crate) const MORE: Icon = Icon("M3 7.7h.6v.6H3zm4.7 0h.6v.6h-.6zm4.7 0h.6v.6h-.6z");
pub(crate) const PAUSE: Icon = Icon("M5.5 3.5v9m5-9v9");
pub(crate) const PULSE: Icon = Icon("M1.5 8H4l2-5 4 10 2-5h2.5");
pub(crate) const RETRY: Icon = Icon("M13 9.5a5.2 5.2 0 1 1-.5-4.2M13 2v3.5H9.5");
pub(crate) const SEARCH: Icon = Icon("M7 2.5a4.5 4.5 0 1 0 0 9 4.5 4.5 0 0 0 0-9m3.3 7.8L14 14");
pub(crate) const SERVERS: Icon = Icon("M2 2.5h12V7H2zM2 9h12v4.5H2zm2.5-4.2h.1m-.1 6.5h.1");
pub(crate) const SHIELD: Icon = Icon("M8 1.8 13 3.5V8c0 3-2 5-5 6.2C5 13 3 11 3 8V3.5z");
pub(crate) const TABLE: Icon = Icon("M2 3h12v10H2zm0 3.5h12M6 6.5V13");
pub(crate) const THEME: Icon = Icon("M13.5 9.5A5.8 5.8 0 1 1 6.5 2.5a5.2 5.2 0 0 0 7 7");
pub(crate) const WARNING: Icon = Icon("M8 2 14.5 13.5h-13zm0 4.5V9m0 2.2v.1");
