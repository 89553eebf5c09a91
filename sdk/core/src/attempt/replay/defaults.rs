//! Journals the random defaults of a flow's argument and step results, so that every attempt decodes the same values.
//!
//! The entry is a gate with a [patch](crate::random_defaults) as its value. Earlier releases ignore it.

use std::any::type_name;
use std::fmt;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::mistakes::FlowMistake;
use crate::attempt::scope;
use crate::json::{Recode, recode};
use crate::random_defaults::constant::has_constant_defaults;
use crate::random_defaults::{TwoDecodings, UnsettableDefault, apply_patch, try_recode};

/// Largest patch, in bytes. It shares one command with the flow's next entries.
const PATCH_BYTES_MAX: usize = 1 << 20;

/// A value that every attempt decodes again. It prints as the name of its gate, so the texts must stay stable.
#[derive(Clone, Copy)]
pub(crate) enum JournaledValue {
    Argument,
    StepResult { completion: u32 },
}

impl fmt::Display for JournaledValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Argument => f.write_str("$abide.defaults of the argument"),
            Self::StepResult { completion } => write!(f, "$abide.defaults of step {completion}"),
        }
    }
}

impl JournaledValue {
    /// Returns `json` with the random defaults of `T`, as the first attempt that needed them has drawn them.
    pub(crate) fn with_defaults<T: Serialize + DeserializeOwned>(self, json: Bytes) -> Bytes {
        if !json.contains(&b'{') {
            return json;
        }
        let json = self.with_recorded_patches(json, recode::<T>);
        if has_constant_defaults::<T>() { json } else { self.with_new_patch(json, recode::<T>, type_name::<T>()) }
    }

    fn with_recorded_patches(self, mut json: Bytes, recode: Recode) -> Bytes {
        let Some(replay) = scope::current() else { return json };
        // Each deploy may add a member, and with it a patch.
        let recorded = replay.borrow().gate_values(self);
        for patch in recorded {
            let patched = apply_patch(&String::from_utf8_lossy(&json), &String::from_utf8_lossy(&patch));
            // After a rollback, the type may deny the member.
            if try_recode(&patched, recode).is_some() {
                json = patched.into();
            }
        }
        json
    }

    fn with_new_patch(self, mut json: Bytes, recode: Recode, rust_type: &'static str) -> Bytes {
        let Some(replay) = scope::current() else { return json };
        let Some(decodings) = TwoDecodings::of(&json, recode) else { return json };
        match decodings.patch() {
            Ok(None) => {}
            Ok(Some(patch)) if patch.len() <= PATCH_BYTES_MAX => {
                json = apply_patch(&String::from_utf8_lossy(&json), &patch).into();
                replay.borrow_mut().record_gate_value(self, patch.into());
            }
            Ok(Some(_)) | Err(UnsettableDefault) => {
                replay.borrow_mut().report(FlowMistake::RandomDefault { rust_type });
            }
        }
        json
    }
}
