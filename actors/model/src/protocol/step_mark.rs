//! Marks the commands that the code of a native step has issued.

use prost::Message;

use super::RawMessage;

/// The encoding of [`StepMark::is_present`], which ends a marked payload.
const SUFFIX: [u8; 3] = [0x90, 0x7D, 0x01];

/// Fields that follow those of any command. Their tags lie above the commands' own extensions, which start at 1000.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StepMark {
    /// The step's completion id.
    #[prost(uint32, tag = "2000")]
    pub step: u32,
    /// Describes the step's use of the flow's context.
    #[prost(string, tag = "2001")]
    pub mistake: String,
    #[prost(bool, tag = "2002")]
    is_present: bool,
}

impl StepMark {
    /// Marks `command`, and replaces an earlier mark.
    pub fn add(command: &mut RawMessage, step: u32, mistake: String) {
        let mark = Self { step, mistake, is_present: true }.encode_to_vec();
        command.payload = [Self::unmarked(command), &mark].concat().into();
    }

    #[inline]
    #[must_use]
    pub fn of(command: &RawMessage) -> Option<Self> {
        if !command.payload.ends_with(&SUFFIX) {
            return None;
        }
        command.decode::<Self>().ok().filter(|mark| mark.is_present)
    }

    /// Returns the payload without its mark.
    #[must_use]
    pub fn unmarked(command: &RawMessage) -> &[u8] {
        let marked = Self::of(command).map_or(0, |mark| mark.encoded_len());
        &command.payload[..command.payload.len().saturating_sub(marked)]
    }
}
