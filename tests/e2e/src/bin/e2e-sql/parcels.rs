//! Builds of `Parcel`. The first stores any JSON, so that the indexes of the others meet values of other types.

pub(crate) mod untyped {
    use std::collections::BTreeMap;

    use abide::prelude::*;

    #[object]
    pub(crate) struct Parcel {
        #[serde(flatten)]
        fields: BTreeMap<String, serde_json::Value>,
    }

    #[handlers]
    impl Parcel {
        fn store(&mut self, _: &mut Turn, fields: BTreeMap<String, serde_json::Value>) {
            self.fields = fields;
        }
    }
}

pub(crate) mod indexed {
    use abide::prelude::*;

    /// Its order differs from that of its names.
    #[derive(Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, abide::IndexValue)]
    pub(crate) enum Stage {
        #[default]
        Packed,
        #[serde(alias = "Gone")]
        Sent,
        Arrived,
    }

    #[object(index(by_stage(stage, number)))]
    pub(crate) struct Parcel {
        stage: Stage,
        #[index]
        number: u64,
        #[index]
        owner: String,
        #[index]
        weight: Option<f64>,
        #[index]
        fragile: bool,
    }

    #[handlers]
    impl Parcel {
        fn renumber(&mut self, _: &mut Turn, number: u64) {
            self.number = number;
        }
    }
}

pub(crate) mod migrated {
    use abide::prelude::*;
    use abide::service::Fields;

    #[object(migrate = to_lower_case)]
    pub(crate) struct Parcel {
        #[index]
        owner: String,
        #[serde(alias = "number")]
        serial: u64,
    }

    fn to_lower_case(fields: &mut Fields) {
        if let Some(owner) = fields.get_mut("owner") {
            *owner = owner.to_ascii_lowercase().into();
        }
    }

    #[handlers]
    impl Parcel {
        fn serial(&self, _: &Read) -> u64 {
            self.serial
        }
    }
}
