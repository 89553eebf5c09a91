//! The copy of a call that its caller holds in case leadership moves.

use abide_model::command::Invoke;
use bytes::Bytes;
use prost::Message as _;

/// A call in one allocation. A clone would allocate for every name and header, and a retry is rare.
pub(super) struct RetryCopy {
    /// The call without its input.
    encoded: Vec<u8>,
    /// Shares its memory with the first copy, because it may be large.
    input: Bytes,
}

impl RetryCopy {
    /// Copies `invoke` and leaves it as it was.
    pub(super) fn of(invoke: &mut Invoke) -> Self {
        let input = std::mem::take(&mut invoke.input);
        let encoded = invoke.encode_to_vec();
        invoke.input = input.clone();
        Self { encoded, input }
    }

    pub(super) fn into_invoke(self) -> Invoke {
        let invoke = Invoke::decode(self.encoded.as_slice()).expect("this process has encoded the call");
        Invoke { input: self.input, ..invoke }
    }
}

#[cfg(test)]
mod tests {
    use abide_model::protocol::Header;

    use super::*;

    #[test]
    fn copy_equals_its_call_and_shares_the_input() {
        let headers = vec![Header { key: "accept".into(), value: "*/*".into() }];
        let original = Invoke { input: vec![7; 4_096].into(), headers, request_token: 5, ..Invoke::default() };
        let mut submitted = original.clone();
        let retried = RetryCopy::of(&mut submitted).into_invoke();
        assert_eq!((&submitted, &retried), (&original, &original));
        assert_eq!(retried.input.as_ptr(), original.input.as_ptr());
    }
}
