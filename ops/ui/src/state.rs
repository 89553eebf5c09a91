//! The state that all requests share.

use crate::api::AdminClient;
use crate::job::Jobs;
use crate::selection::PendingOrders;

#[derive(Clone)]
pub(crate) struct UiState {
    pub(crate) api: AdminClient,
    pub(crate) jobs: Jobs,
    pub(crate) selections: PendingOrders,
}

impl UiState {
    pub(crate) fn new(api: AdminClient) -> Self {
        Self { api, jobs: Jobs::default(), selections: PendingOrders::default() }
    }
}
