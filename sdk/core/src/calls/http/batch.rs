//! Sends a batch as one request to each node that leads some of its items.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_model::batch::{self, BatchItem, ItemResult};
use abide_model::id::PartitionKey;
use bytes::Bytes;
use futures_util::future::join_all;
use http_body_util::Full;
use hyper::Request;
use hyper::header::CONTENT_TYPE;
use serde_json::value::RawValue;

use super::nodes::NodeChoice;
use super::{HttpTransport, failure_of, known_id, refusal_of, rejected};
use crate::transport::{OutgoingRequest, TransportError};

impl HttpTransport {
    /// `convert` reads the result of an item that has no error.
    pub(super) async fn batch<T>(
        &self,
        requests: Vec<OutgoingRequest>,
        suffix: String,
        convert: fn(ItemResult) -> Result<T, String>,
    ) -> Vec<Result<T, TransportError>> {
        let choices = match &self.nodes {
            Some(nodes) => nodes.choose_all(requests.iter().map(partition_key)),
            None => vec![NodeChoice(0); requests.len()],
        };
        let mut shares = BTreeMap::<_, Vec<_>>::new();
        for (node, request) in choices.iter().zip(&requests) {
            shares.entry(*node).or_default().push(request);
        }
        let exchanges: Vec<_> = shares.iter().map(|(node, share)| self.post_items(*node, share, &suffix)).collect();
        let responses = join_all(exchanges).await.into_iter().map(|response| response.map(Vec::into_iter));
        let mut responses: BTreeMap<_, _> = shares.keys().zip(responses).collect();

        let results = choices.iter().zip(&requests).map(|(node, request)| {
            let unknown = |message| TransportError::OutcomeUnknown { id: known_id(request), message };
            match responses.get_mut(node).expect("each chosen node has a share") {
                Ok(results) => convert(without_error(results.next().unwrap_or_default())?).map_err(unknown),
                Err(TransportError::OutcomeUnknown { message, .. }) => Err(unknown(message.clone())),
                Err(error) => Err(error.clone()),
            }
        });
        results.collect()
    }

    async fn post_items(
        &self,
        node: NodeChoice,
        requests: &[&OutgoingRequest],
        suffix: &str,
    ) -> Result<Vec<ItemResult>, TransportError> {
        let body =
            encode(requests).map_err(|error| TransportError::Rejected { code: 400, message: error.to_string() })?;
        let url = format!("{}/restate/batch{suffix}", self.base);
        let mut builder = Request::post(url).header(CONTENT_TYPE, "application/json").extension(node);
        for header in &requests[0].headers {
            builder = builder.header(&header.key, &header.value);
        }
        let response = self.exchange(builder.body(Full::new(body)).map_err(rejected), None).await?.into_body(None)?;
        batch::parse_results(&response, requests.len())
            .map_err(|error| TransportError::OutcomeUnknown { id: None, message: error.to_string() })
    }
}

fn partition_key(request: &OutgoingRequest) -> Option<PartitionKey> {
    request.key.as_deref().or(request.idempotency_key.as_deref()).map(PartitionKey::of)
}

fn encode(requests: &[&OutgoingRequest]) -> Result<Bytes, serde_json::Error> {
    let mut items = Vec::with_capacity(requests.len());
    for request in requests {
        items.push(BatchItem::<&RawValue> {
            service: request.service.clone(),
            key: request.key.clone(),
            handler: request.handler.clone(),
            input: (!request.input.is_empty()).then(|| serde_json::from_slice(&request.input)).transpose()?,
            idempotency_key: request.idempotency_key.clone(),
            retry_age_ms: None,
        });
    }
    serde_json::to_vec(&items).map(Bytes::from)
}

fn without_error(mut result: ItemResult) -> Result<ItemResult, TransportError> {
    let Some(error) = result.error.take() else { return Ok(result) };
    if error.is_from_invocation() {
        return Err(TransportError::Failure(failure_of(error)));
    }
    let status = u16::try_from(error.code).unwrap_or(500);
    let id = result.invocation_id.and_then(|id| id.parse().ok());
    Err(refusal_of(status, error.message, result.retry_after.map(Duration::from_secs), id))
}

pub(super) fn output(result: ItemResult) -> Result<Bytes, String> {
    let output = result.output.ok_or("the response lacks the output")?;
    Ok(Box::<str>::from(output).into_string().into())
}
