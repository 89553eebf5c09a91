//! The sign-in page. The session layer of the admin port serves it and handles its form.

use axum::http::StatusCode;
use axum::response::Response;
use maud::html;

use crate::address::Address;
use crate::frame;
use crate::page::PageContent;
use crate::widget::icon;

/// Renders the sign-in page. `next` is the page to open afterwards, and `provider` names the identity provider.
pub fn sign_in_page(status: StatusCode, next: &str, provider: Option<&str>, error: Option<&str>) -> Response {
    let body = html! {
        h1 { "Sign in to Abide" }
        @if let Some(error) = error { p class="notice bad" role="alert" { (icon::WARNING) (error) } }
        @if let Some(provider) = provider {
            a class="button primary" href=(Address::new("/ui/sign-in/provider").with("next", next)) { "Continue with " (provider) }
        }
        form class="fields" method="post" action="/ui/sign-in" {
            input type="hidden" name="next" value=(next);
            label { "Token" input type="password" name="token" required autofocus autocomplete="current-password"; }
            button.primary[provider.is_none()] { "Sign in" }
        }
        p class="hint" {
            "The first token is in the file " code { "admin-token" } " in the data folder. Create more with "
            code { "abide tokens create" } "."
        }
    };
    frame::bare(&PageContent { status, ..PageContent::new("Sign in", body) })
}
