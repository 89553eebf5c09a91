//! Reads request bodies within the limits of the listener.

use std::fmt::Display;
use std::net::IpAddr;

use bytes::Bytes;
use http::request::Parts;
use http_body::Body;

use super::directory::PublicHandler;
use super::error::IngressError;
use super::{IngressState, request};
use crate::upload::unencoded;

/// A body from the node's own listener, or from a web application that mounts the ingress.
pub(super) trait RequestBody: Body<Data = Bytes, Error: Display> + Send {}

impl<B: Body<Data = Bytes, Error: Display> + Send> RequestBody for B {}

pub(super) struct UnreadBody<B> {
    pub(super) client: IpAddr,
    pub(super) body: B,
    /// Whether the body may wait for memory.
    pub(super) waits: bool,
}

impl IngressState {
    /// Reads the body and checks it against the handler's input type.
    pub(super) async fn input(
        &self,
        handler: &PublicHandler,
        head: &Parts,
        body: UnreadBody<impl RequestBody>,
    ) -> Result<Bytes, IngressError> {
        let Some(takes) = &handler.takes else { return self.read_json(head, body).await };
        let input = if takes.content_type.as_deref() == Some("application/json") {
            // Other character sets are passed on, because some SDKs read them.
            let input = self.read(head, body).await?;
            request::json(input.clone()).unwrap_or(input)
        } else {
            // A handler that takes raw bytes can decompress them itself.
            self.uploads.read(body.client, body.body, body.waits).await?
        };
        request::check_media(&head.headers, &input, takes)?;
        Ok(input)
    }

    pub(super) async fn read_json(
        &self,
        head: &Parts,
        body: UnreadBody<impl RequestBody>,
    ) -> Result<Bytes, IngressError> {
        let content_type = request::check_content_type(&head.headers)?;
        let json = request::json(self.read(head, body).await?)?;
        content_type.check(&json)?;
        Ok(json)
    }

    pub(super) async fn read(&self, head: &Parts, upload: UnreadBody<impl RequestBody>) -> Result<Bytes, IngressError> {
        Ok(unencoded(&head.headers, self.uploads.read(upload.client, upload.body, upload.waits).await?)?)
    }
}
