//! The manual's runbooks of the alerts. The manual has no public address, so the alerts link here.

use maud::{Html, html};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::PageContent;

/// A symbolic link to the manual's page, because a packaged crate has only its own files.
const MARKDOWN: &str = include_str!("runbooks.txt");

pub(super) fn page() -> PageContent {
    let body = html! { article class="card prose" { (render(MARKDOWN)) } };
    PageContent { is_live: false, ..PageContent::new("Alerts", body) }
}

/// `markdown` must be trusted. A link to another page of the manual becomes text that names its path.
fn render(markdown: &str) -> Html {
    let mut events = Vec::new();
    let mut other_page = None;
    let mut parsed = Parser::new_ext(markdown, Options::ENABLE_TABLES).peekable();
    while let Some(mut event) = parsed.next() {
        match (&mut event, parsed.peek()) {
            (Event::Start(Tag::Heading { id, .. }), Some(Event::Text(title))) => {
                *id = Some(title.to_lowercase().into());
            }
            (Event::Start(Tag::Link { dest_url, .. }), _) if !dest_url.starts_with('#') => {
                let path = dest_url.strip_prefix("../").map_or_else(|| format!("operate/{dest_url}"), str::to_owned);
                other_page = Some(path);
                continue;
            }
            (Event::End(TagEnd::Link), _) if let Some(path) = other_page.take() => {
                event = Event::InlineHtml(html! { span class="hint" { " (manual: " (path) ")" } }.into_string().into());
            }
            _ => {}
        }
        events.push(event);
    }

    let mut rendered = String::new();
    pulldown_cmark::html::push_html(&mut rendered, events.into_iter());
    Html::from_already_escaped(rendered)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runbooks_have_anchors_and_no_link_that_leaves_the_page() {
        let page = page().body.into_string();
        assert!(page.contains(r#"<h2 id="abidehandlerfailing">AbideHandlerFailing</h2>"#));
        assert!(page.contains("(manual: operate/clusters.md#a-wrong-clock)"));
        for link in page.split(" href=\"").skip(1) {
            let anchor = link.split('"').next().unwrap().strip_prefix('#').unwrap();
            assert!(page.contains(&format!(" id=\"{anchor}\"")), "{anchor}");
        }
    }
}
