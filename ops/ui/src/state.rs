//! The state that all requests share.

use crate::api::Api;
use crate::job::Jobs;
use crate::selection::Selections;

#[derive(Clone)]
pub(crate) struct UiState {
    pub(crate) api: Api,
    pub(crate) jobs: Jobs,
    pub(crate) selections: Selections,
}

impl UiState {
    pub(crate) fn new(api: Api) -> Self {
        Self { api, jobs: Jobs::default(), selections: Selections::default() }
    }
}
