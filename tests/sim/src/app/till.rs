//! Two objects that the old build cannot read once the new build has written them.
//!
//! | change in `new` | item |
//! |---|---|
//! | `migrate` | `Till::euros` becomes `Till::cents` |
//! | `removed` | `Kiosk::tips` |
//!
//! Both builds keep the same list of sales, from which the right value of each changed field follows.

use serde::{Deserialize, Serialize};

use super::basket::Build;

pub(crate) const CENTS_PER_EURO: u64 = 100;

/// A sale for one euro.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct TillSale {
    pub(crate) number: u64,
    /// Whether a turn of the old build made the sale.
    pub(crate) is_tipped: bool,
}

/// The state that a handler has seen. A value is `None` if the handler's struct has no field for it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TillContents {
    pub(crate) build: Build,
    pub(crate) sales: Vec<TillSale>,
    cents: Option<u64>,
    tips: Option<usize>,
}

impl TillContents {
    pub(crate) fn matches_sales(&self) -> bool {
        let cents = self.sales.len() as u64 * CENTS_PER_EURO;
        let tips = self.sales.iter().filter(|sale| sale.is_tipped).count();
        self.cents.is_none_or(|seen| seen == cents) && self.tips.is_none_or(|seen| seen == tips)
    }
}

/// Generates the handlers of a type with the methods `record` and `describe`.
macro_rules! sale_handlers {
    ($type:ident) => {
        #[handlers]
        impl $type {
            fn sell(&mut self, _cx: &mut Turn, number: u64) -> TillContents {
                self.record(TillSale { number, is_tipped: BUILD == Build::Old });
                self.describe()
            }

            async fn sell_slowly(&mut self, cx: &mut Flow, number: u64) -> Result<TillContents, Terminal> {
                // Another build may take over before or after the write.
                cx.sleep(nap(number) / 2).await?;
                self.record(TillSale { number, is_tipped: false });
                cx.sleep(nap(number) / 2).await?;
                Ok(self.describe())
            }

            fn contents(&self, _cx: &Read) -> TillContents {
                self.describe()
            }
        }
    };
}

pub(crate) mod old {
    use abide::prelude::*;

    use super::{CENTS_PER_EURO, TillContents, TillSale};
    use crate::app::basket::{Build, nap};

    const BUILD: Build = Build::Old;

    #[object]
    pub(crate) struct Till {
        sales: Vec<TillSale>,
        euros: u64,
    }

    impl Till {
        fn record(&mut self, sale: TillSale) {
            self.sales.push(sale);
            self.euros += 1;
        }

        fn describe(&self) -> TillContents {
            let cents = Some(self.euros * CENTS_PER_EURO);
            TillContents { build: BUILD, sales: self.sales.clone(), cents, tips: None }
        }
    }

    #[object]
    pub(crate) struct Kiosk {
        sales: Vec<TillSale>,
        tips: usize,
    }

    impl Kiosk {
        fn record(&mut self, sale: TillSale) {
            self.sales.push(sale);
            self.tips += usize::from(sale.is_tipped);
        }

        fn describe(&self) -> TillContents {
            TillContents { build: BUILD, sales: self.sales.clone(), cents: None, tips: Some(self.tips) }
        }
    }

    sale_handlers!(Till);
    sale_handlers!(Kiosk);
}

pub(crate) mod new {
    use abide::prelude::*;
    use abide::service::Fields;

    use super::{CENTS_PER_EURO, TillContents, TillSale};
    use crate::app::basket::{Build, nap};

    const BUILD: Build = Build::New;

    fn to_cents(fields: &mut Fields) {
        if let Some(json) = fields.remove("euros") {
            let euros: u64 = serde_json::from_slice(&json).expect("the old build stores a number");
            fields.insert("cents".to_owned(), (euros * CENTS_PER_EURO).to_string().into());
        }
    }

    #[object(migrate = to_cents)]
    pub(crate) struct Till {
        sales: Vec<TillSale>,
        cents: u64,
    }

    impl Till {
        fn record(&mut self, sale: TillSale) {
            self.sales.push(sale);
            self.cents += CENTS_PER_EURO;
        }

        fn describe(&self) -> TillContents {
            TillContents { build: BUILD, sales: self.sales.clone(), cents: Some(self.cents), tips: None }
        }
    }

    #[object(removed = ["tips"])]
    pub(crate) struct Kiosk {
        sales: Vec<TillSale>,
    }

    impl Kiosk {
        fn record(&mut self, sale: TillSale) {
            self.sales.push(sale);
        }

        fn describe(&self) -> TillContents {
            TillContents { build: BUILD, sales: self.sales.clone(), cents: None, tips: None }
        }
    }

    sale_handlers!(Till);
    sale_handlers!(Kiosk);
}
