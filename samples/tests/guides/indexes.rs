//! The guide on indexes.

use abide::prelude::*;
use abide::testing::World;

// ANCHOR: declare
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, abide::IndexValue)]
enum Status {
    #[default]
    Open,
    Closed,
}

#[object(index(by_status(status, placed_at, customer), counted, public))]
struct Order {
    status: Status,
    placed_at: Millis,
    #[index]
    customer: String,
}

#[handlers]
impl Order {
    fn place(&mut self, cx: &mut Turn, customer: String) {
        self.placed_at = cx.now();
        self.customer = customer;
    }

    fn close_if_before(&mut self, _cx: &mut Turn, cutoff: Millis) {
        if self.placed_at < cutoff {
            self.status = Status::Closed;
        }
    }

    fn anonymize(&mut self, _cx: &mut Turn) {
        self.customer.clear();
    }
}
// ANCHOR_END: declare

#[service]
struct Cleanup;

#[handlers]
impl Cleanup {
    // ANCHOR: flow
    async fn close_old(&self, cx: &mut Flow, cutoff: Millis) -> Result<(), Terminal> {
        let mut after = None;
        loop {
            let page = cx.find(Order::by_status().eq(Status::Open).range(..cutoff).after(after)).await?;
            for hit in page.hits {
                cx.object::<Order>(hit.key).close_if_before(cutoff).send();
            }
            after = page.next;
            if after.is_none() {
                return Ok(());
            }
        }
    }
    // ANCHOR_END: flow

    // ANCHOR: keys
    async fn anonymize_all(&self, cx: &mut Flow, after: Option<String>) -> Result<(), Terminal> {
        let page = cx.keys::<Order>(after).await?;
        for key in page.keys {
            cx.object::<Order>(key).anonymize().send();
        }
        if page.next.is_some() {
            cx.service::<Cleanup>().anonymize_all(page.next).send();
        }
        Ok(())
    }
    // ANCHOR_END: keys
}

// ANCHOR: access
#[object(index(mine(customer, status), public, authorize = is_own))]
struct Ticket {
    customer: String,
    status: Status,
}

fn is_own(request: &abide::IndexRequest) -> bool {
    request.has_claim("agent") || request.is_caller("customer")
}
// ANCHOR_END: access

#[handlers]
impl Ticket {
    fn open(&mut self, cx: &mut Turn) {
        self.customer = cx.caller().unwrap_or_default().to_owned();
    }
}

#[abide::test(bind(Order, Cleanup))]
async fn orders_are_found_counted_and_visited(world: World) -> Result<(), CallError<abide::NoError>> {
    let client = world.client();
    let since = world.now();
    client.object::<Order>("order-1").place("ada".into()).await?;

    // ANCHOR: find
    let of_ada = client.find(Order::by_customer().eq("ada")).await?;
    assert_eq!(of_ada.hits[0].key, "order-1");

    let newest = Order::by_status().eq(Status::Open).range(since..).descending().limit(20);
    let page = client.find(newest).await?;
    let (status, placed_at, _customer) = &page.hits[0].values;
    // ANCHOR_END: find
    assert_eq!(*status, Status::Open);
    assert!(*placed_at >= since);

    // ANCHOR: count
    let open = Order::by_status().eq(Status::Open);
    assert_eq!(client.count(open.clone()).await?.count, 1);

    let mut counts = client.count(open).watch();
    assert_eq!(counts.next().await.unwrap()?.count, 1);
    client.object::<Order>("order-2").place("bob".into()).await?;
    assert_eq!(counts.next().await.unwrap()?.count, 2);
    // ANCHOR_END: count

    client.service::<Cleanup>().close_old(world.now().plus(1)).await.unwrap();
    client.service::<Cleanup>().anonymize_all(None).await.unwrap();
    world.advance(Duration::from_secs(1)).await;
    assert_eq!(client.count(Order::by_status().eq(Status::Closed)).await?.count, 2);
    assert_eq!(client.count(Order::by_customer().eq("")).await?.count, 2);
    Ok(())
}

// ANCHOR: pages
#[abide::test(bind(Order))]
async fn open_orders_are_listed_newest_first(world: World) -> Result<(), Terminal> {
    let client = world.client();
    for (key, customer) in [("1", "ada"), ("2", "bob"), ("3", "cy")] {
        client.object::<Order>(key).place(customer.into()).await?;
        world.advance(Duration::from_secs(60)).await;
    }

    let newest = Order::by_status().eq(Status::Open).descending().limit(2);
    let first = client.find(newest.clone()).await?;
    let (_status, _placed_at, customer) = &first.hits[0].values;
    assert_eq!(customer, "cy");
    assert_eq!(first.hits[1].key, "2");

    let second = client.find(newest.after(first.next)).await?;
    assert_eq!(second.hits[0].key, "1");
    assert_eq!(second.next, None);
    Ok(())
}
// ANCHOR_END: pages

#[abide::test(bind(Ticket))]
async fn customer_finds_only_own_tickets(world: World) {
    let ada = world.client_as("ada", &[]);
    ada.object::<Ticket>("a").open().await.unwrap();
    assert_eq!(ada.find(Ticket::mine().eq("ada")).await.unwrap().hits.len(), 1);
    assert!(matches!(ada.find(Ticket::mine()).await, Err(CallError::Rejected { code: 403, .. })));
}
