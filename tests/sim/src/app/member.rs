//! An object with unique fields, which operators erase. The new build makes a second field unique, and changes a turn
//! into a flow.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct MemberNames {
    pub(crate) login: Option<String>,
    pub(crate) alias: Option<String>,
}

pub(crate) mod old {
    use abide::prelude::*;

    use super::MemberNames;

    #[object]
    pub(crate) struct Member {
        #[index(unique)]
        login: Option<String>,
        alias: Option<String>,
    }

    #[handlers]
    impl Member {
        fn rename(&mut self, _cx: &mut Turn, names: MemberNames) {
            *self = Self { login: names.login, alias: names.alias };
        }

        fn retire(&mut self, _cx: &mut Turn) {
            self.login = None;
        }
    }
}

pub(crate) mod new {
    use abide::prelude::*;

    use super::MemberNames;

    #[object]
    pub(crate) struct Member {
        #[index(unique)]
        login: Option<String>,
        #[index(unique)]
        alias: Option<String>,
    }

    #[handlers]
    impl Member {
        fn rename(&mut self, _cx: &mut Turn, names: MemberNames) {
            *self = Self { login: names.login, alias: names.alias };
        }

        async fn retire(&mut self, _cx: &mut Flow) -> Result<(), Terminal> {
            self.login = None;
            Ok(())
        }
    }
}
