//! Two builds of an order, with and without an index. The nodes of the other benchmarks stay free of indexes.

use abide::ServerBuilder;
use abide::prelude::*;

use crate::app::now_us;

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, abide::IndexValue)]
enum OrderStage {
    #[default]
    Draft,
    Open,
    Closed,
}

#[object(name = "Order")]
struct PlainOrder {
    stage: OrderStage,
    placed_at: u64,
    visits: u64,
}

#[handlers]
impl PlainOrder {
    fn open(&mut self, _cx: &mut Turn) {
        self.stage = OrderStage::Open;
        self.placed_at = now_us();
    }

    fn toggle(&mut self, _cx: &mut Turn) {
        self.stage = self.stage.toggled();
    }

    fn visit(&mut self, _cx: &mut Turn) {
        self.visits += 1;
    }
}

#[object(name = "Order", index(by_stage(stage, placed_at), counted, public))]
struct IndexedOrder {
    stage: OrderStage,
    placed_at: u64,
    visits: u64,
}

#[handlers]
impl IndexedOrder {
    fn open(&mut self, _cx: &mut Turn) {
        self.stage = OrderStage::Open;
        self.placed_at = now_us();
    }

    fn toggle(&mut self, _cx: &mut Turn) {
        self.stage = self.stage.toggled();
    }

    fn visit(&mut self, _cx: &mut Turn) {
        self.visits += 1;
    }

    fn close(&mut self, _cx: &mut Turn) {
        self.stage = OrderStage::Closed;
    }

    fn get(&self, _cx: &Read) -> u64 {
        self.visits
    }
}

impl OrderStage {
    fn toggled(self) -> Self {
        if self == Self::Open { Self::Closed } else { Self::Open }
    }
}

/// Like [`crate::app::Beacon`]. A query for its channel shows the same times as its read handler.
#[object(name = "Beacon", index(by_channel(channel, due_us, run_us), public))]
struct IndexedBeacon {
    channel: String,
    due_us: u64,
    run_us: u64,
}

#[handlers]
impl IndexedBeacon {
    fn set(&mut self, cx: &mut Turn, due_us: u64) {
        self.channel = cx.key().to_owned();
        self.due_us = due_us;
        self.run_us = now_us();
    }

    fn get(&self, _cx: &Read) -> (u64, u64) {
        (self.due_us, self.run_us)
    }
}

pub(crate) fn bind_plain(builder: ServerBuilder) -> ServerBuilder {
    builder.bind::<PlainOrder>()
}

pub(crate) fn bind_indexed(builder: ServerBuilder) -> ServerBuilder {
    builder.bind::<IndexedOrder>().bind::<IndexedBeacon>()
}
