//! An indexed object. The new build changes the definition of one index, and adds another.

use serde::{Deserialize, Serialize};

pub(crate) use self::old::TicketStage;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct TicketValues<S = TicketStage> {
    pub(crate) stage: S,
    pub(crate) owner: Option<String>,
    pub(crate) rank: i64,
    /// A long note moves the fields out of the object's row.
    pub(crate) note: String,
}

pub(crate) mod old {
    use abide::prelude::*;

    use super::TicketValues;

    #[derive(
        Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, abide::IndexValue,
    )]
    pub(crate) enum TicketStage {
        #[default]
        Open,
        Closed,
    }

    #[object(index(by_stage(stage, rank), counted))]
    pub(crate) struct Ticket {
        stage: TicketStage,
        owner: Option<String>,
        rank: i64,
        note: String,
    }

    #[handlers]
    impl Ticket {
        fn set(&mut self, _cx: &mut Turn, values: TicketValues) {
            let TicketValues { stage, owner, rank, note } = values;
            *self = Self { stage, owner, rank, note };
        }
    }
}

pub(crate) mod new {
    use abide::prelude::*;

    use super::TicketValues;

    #[derive(
        Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, abide::IndexValue,
    )]
    pub(crate) enum TicketStage {
        #[default]
        Open,
        /// Moves `Closed` to another place in the index. No client sends it, because the old build cannot read it.
        Held,
        Closed,
    }

    #[object(index(by_stage(stage, rank), counted), index(by_owner(owner, rank)))]
    pub(crate) struct Ticket {
        stage: TicketStage,
        owner: Option<String>,
        rank: i64,
        note: String,
    }

    #[handlers]
    impl Ticket {
        fn set(&mut self, _cx: &mut Turn, values: TicketValues<TicketStage>) {
            let TicketValues { stage, owner, rank, note } = values;
            *self = Self { stage, owner, rank, note };
        }
    }
}
