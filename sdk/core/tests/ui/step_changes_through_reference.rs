extern crate abide_sdk as abide;

use abide::prelude::*;

struct Order(bool);

impl Order {
    fn mark_paid(&mut self) {
        self.0 = true;
    }
}

#[object]
struct Shop {
    notes: Vec<u32>,
}

#[handlers]
#[allow(unused_mut)]
impl Shop {
    async fn in_loop(&mut self, cx: &mut Flow) -> Result<bool, Terminal> {
        let mut orders = [Order(false)];
        for order in orders.iter_mut() {
            cx.run("pay", || async { order.mark_paid(); Ok(()) }).await?;
        }
        Ok(orders[0].0)
    }

    async fn by_index(&mut self, cx: &mut Flow) -> Result<bool, Terminal> {
        let mut orders = [Order(false)];
        cx.run("pay", || async { orders[0].mark_paid(); Ok(()) }).await?;
        Ok(orders[0].0)
    }

    #[abide::helper]
    async fn by_parameter(&mut self, cx: &Flow, order: &mut Order) -> Result<(), Terminal> {
        cx.run("pay", || async { order.mark_paid(); Ok(()) }).await
    }

    async fn in_field(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("pay", || async { self.notes.push(1); Ok(()) }).await
    }

    async fn by_own_method(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("pay", || async { self.note(); Ok(()) }).await
    }

    fn note(&mut self) {
        self.notes.push(1);
    }
}

fn main() {}
