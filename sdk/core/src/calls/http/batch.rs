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
use crate::json::marks::{Mark, has_marks};
use crate::json::members::{Members, parse_elements};
use crate::transport::{OutgoingRequest, TransportError};
use crate::wire;

impl HttpTransport {
    /// `convert` reads the result of an item that has no error. It also gets the mark of the item's output.
    pub(super) async fn batch<T>(
        &self,
        requests: Vec<OutgoingRequest>,
        suffix: String,
        convert: fn(ItemResult, Option<Mark>) -> Result<T, String>,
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
                Ok(results) => {
                    let (result, mark) = results.next().unwrap_or_default();
                    convert(without_error(result)?, mark).map_err(unknown)
                }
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
    ) -> Result<Vec<(ItemResult, Option<Mark>)>, TransportError> {
        if let Some(reason) = requests.iter().find_map(|request| wire::loss_as_item(&request.input)) {
            return Err(TransportError::Rejected { code: 400, message: format!("an argument of the batch: {reason}") });
        }
        let body =
            encode(requests).map_err(|error| TransportError::Rejected { code: 400, message: error.to_string() })?;
        let url = format!("{}/restate/batch{suffix}", self.base);
        let mut builder = Request::post(url).header(CONTENT_TYPE, "application/json").extension(node);
        for header in &requests[0].headers {
            builder = builder.header(&header.key, &header.value);
        }
        let response = self.exchange(builder.body(Full::new(body)).map_err(rejected), None).await?.into_body(None)?;
        let results = batch::parse_results(&response, requests.len())
            .map_err(|error| TransportError::OutcomeUnknown { id: None, message: error.to_string() })?;
        let mut marks = output_marks(&response).unwrap_or_default().into_iter();
        Ok(results.into_iter().map(|result| (result, marks.next().flatten())).collect())
    }
}

/// Returns the marks that follow the outputs in `response`, unless it has none at all.
fn output_marks(response: &[u8]) -> Option<Vec<Option<Mark>>> {
    let json = has_marks(response).then(|| str::from_utf8(response).ok())??;
    let mark = |item| Mark::trailing(Members::parse_marked(item)?.get("output")?.as_bytes());
    Some(parse_elements(json)?.into_iter().map(mark).collect())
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

pub(super) fn output(result: ItemResult, mark: Option<Mark>) -> Result<Bytes, String> {
    let output = result.output.ok_or("the response lacks the output")?;
    let mut json = Box::<str>::from(output).into_string();
    json.extend(mark.map(Mark::text));
    Ok(json.into())
}
