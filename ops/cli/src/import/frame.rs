//! The messages of the service protocol in a whole body. Each has 2 bytes of code, 2 of flags and 4 of length.

use abide_model::protocol::{Code, RawMessage};
use bytes::{Buf as _, Bytes};

pub(super) fn join(messages: impl IntoIterator<Item = RawMessage>) -> Vec<u8> {
    let mut body = Vec::new();
    for RawMessage { code, payload } in messages {
        body.extend(((u64::from(code.0) << 48) | payload.len() as u64).to_be_bytes());
        body.extend(payload);
    }
    body
}

/// Ignores an incomplete last message.
pub(super) fn split(mut body: Bytes) -> Vec<RawMessage> {
    let next = || {
        let code = Code(body.try_get_u16().ok()?);
        let _flags = body.try_get_u16().ok()?;
        let length = body.try_get_u32().ok()? as usize;
        (length <= body.len()).then(|| RawMessage { code, payload: body.split_to(length) })
    };
    std::iter::from_fn(next).collect()
}
