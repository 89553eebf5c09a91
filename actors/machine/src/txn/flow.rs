//! Reads and writes the rows of running flows through [`crate::decoded`].

use abide_model::id::InvocationId;
use abide_model::table::{InvocationRow, Invocations, JournalRow, Status, Table as _};
use abide_model::view::{ReadError, WriteOp};

use super::Txn;
use crate::decoded::DecodedFlow;

impl Txn<'_> {
    /// Inserts the row of a new invocation whose first attempt is due.
    pub(crate) fn insert_flow(&mut self, id: InvocationId, row: Box<InvocationRow>, input: JournalRow) {
        let stored = Invocations::encode_value(&row);
        self.writes.add(Invocations::encode_key(&id), WriteOp::Insert(stored.clone()));
        self.may_relist = true;
        self.decoded.keep(Box::new(DecodedFlow { id, row, input: Some(input), last_step: None, stored }));
    }

    /// Returns an invocation as it was before this command.
    pub(crate) fn flow_before(&mut self, id: InvocationId) -> Result<Option<Box<DecodedFlow>>, ReadError> {
        let key = Invocations::encode_key(&id);
        let Some(stored) = self.view.get_raw(&key)? else { return Ok(None) };
        let flow = match self.decoded.take(id, &stored) {
            Some(flow) => flow,
            None => {
                let row = Box::new(Invocations::decode_value(&stored)?);
                Box::new(DecodedFlow { id, row, input: None, last_step: None, stored: stored.clone() })
            }
        };
        self.read.replace(Some((key, stored)));
        Ok(Some(flow))
    }

    /// Writes the row of a flow that ran before this command and still runs. Its listing stays as it is.
    pub(crate) fn continue_flow(&mut self, mut flow: Box<DecodedFlow>) {
        self.may_relist |= !matches!(flow.row.status, Some(Status::Running(_)));
        flow.input = None;
        flow.stored = Invocations::encode_value(&flow.row);
        self.writes.add(Invocations::encode_key(&flow.id), WriteOp::Put(flow.stored.clone()));
        self.decoded.keep(flow);
    }
}
