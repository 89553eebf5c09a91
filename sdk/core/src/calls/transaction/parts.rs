//! Encodes the parts of a transaction, and decodes their results.

use abide_model::protocol::Failure;
use abide_model::transaction::{self, PartRequest, results};
use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::{ResultsDecoder, TransactionError};
use crate::calls::Request;
use crate::calls::request::{RequestTarget, UNENCODABLE};
use crate::calls::tuples::for_each_tuple;
use crate::wire::{self, Encoded};

/// The parts of a transaction: a tuple of 2 to 16 requests, or a `Vec` of requests with the same types.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the parts of this transaction",
    label = "pass a tuple of 2 to 16 requests, or a `Vec` of them",
    note = "create each request from the same client or context, and do not send or await it",
    note = "a delay belongs to the whole transaction: `transaction(…).send_after(…)`"
)]
pub trait TransactionParts<C> {
    /// The results, in the order of the parts.
    type Output;

    #[doc(hidden)]
    fn __untyped(self) -> UntypedParts<C, Self::Output>;
}

/// Other crates cannot name this type, so they cannot implement [`TransactionParts`].
pub struct UntypedParts<C, T> {
    pub(super) requests: Vec<Request<C, (), ()>>,
    pub(super) decode: ResultsDecoder<T>,
}

#[diagnostic::do_not_recommend]
impl<C, T: DeserializeOwned + 'static, E> TransactionParts<C> for Vec<Request<C, T, E>> {
    type Output = Vec<T>;

    fn __untyped(self) -> UntypedParts<C, Vec<T>> {
        UntypedParts {
            requests: self.into_iter().map(Request::untyped).collect(),
            decode: |array| {
                let values = split(array)?;
                (0..values.len()).map(|position| decode(&values, position)).collect()
            },
        }
    }
}

macro_rules! parts_of_tuple {
    ($(($position:tt $value:ident $error:ident))*) => {
        #[diagnostic::do_not_recommend]
        impl<C, $($value: DeserializeOwned + 'static, $error),*> TransactionParts<C>
            for ($(Request<C, $value, $error>),*)
        {
            type Output = ($($value),*);

            fn __untyped(self) -> UntypedParts<C, Self::Output> {
                UntypedParts {
                    requests: vec![$(self.$position.untyped()),*],
                    decode: |array| {
                        let values = split(array)?;
                        Ok(($(decode(&values, $position)?),*))
                    },
                }
            }
        }
    };
}

for_each_tuple!(parts_of_tuple);

/// Returns the argument of the transaction. The node checks the targets and the limits.
pub(super) fn encode<C>(
    requests: Vec<Request<C, (), ()>>,
    is_same_caller: impl Fn(&C) -> bool,
) -> Result<Encoded, Failure> {
    let mut argument = Encoded::default();
    let mut parts = Vec::with_capacity(requests.len());
    for (position, request) in (0..).zip(requests) {
        let RequestTarget { service, key, handler } = request.target;
        let part = PartRequest { service, key: key.unwrap_or_default(), handler, input: Bytes::new() };
        let invalid = |reason: &str| Failure::new(400, reason).in_part(position, &part);
        let unencodable = |reason: String| invalid(&format!("{UNENCODABLE}{reason}"));
        if request.idempotency_key.is_some() {
            return Err(invalid("a part takes no idempotency key: set it on the transaction"));
        }
        if !request.headers.is_empty() {
            return Err(invalid("a part takes no header or priority: set it on the transaction"));
        }
        if !is_same_caller(&request.caller) {
            return Err(invalid("the part has another caller: create it from the client of the transaction"));
        }
        let input = request.input.map_err(unencodable)?;
        if let Some(loss) = input.loss.or_else(|| wire::loss_as_item(&input.bytes)) {
            argument.loss.get_or_insert(unencodable(loss).message);
        }
        argument.is_changed |= input.is_changed;
        argument.has_hidden_loss |= input.has_hidden_loss;
        argument.has_lost_number |= input.has_lost_number;
        argument.sets.get_or_insert_default().extend(input.sets);
        parts.push(PartRequest { input: input.bytes, ..part });
    }
    argument.bytes = transaction::encode(&parts)?;
    Ok(argument)
}

fn split(array: &Bytes) -> Result<Vec<Bytes>, TransactionError> {
    results::split(array, true).ok_or_else(|| TransactionError::unreadable("its result is not an array"))
}

/// Decodes one result like that of a single call, so that `()` accepts any value.
fn decode<T: DeserializeOwned + 'static>(values: &[Bytes], position: usize) -> Result<T, TransactionError> {
    let value = values.get(position).ok_or_else(|| "it is missing".to_owned());
    value.and_then(|value| wire::decode_result(value)).map_err(|reason| {
        let expected = std::any::type_name::<T>();
        TransactionError::unreadable(&format!("the result of part {position} is not a `{expected}`: {reason}"))
    })
}
