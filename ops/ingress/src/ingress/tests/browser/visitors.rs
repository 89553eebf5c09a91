//! Callers without a token, on a node that requires tokens.

use abide_engine::request::anonymous;
use abide_engine::request::permission::Requirement;
use abide_model::command::{Access, Form};
use abide_model::quota::QuotaSubject;
use abide_sdk::IndexRequest;
use abide_sdk::service::{HandlerDescriptor, Media, Payload};

use super::*;

const PRICE: &str = "/Ware/tea/price";
const BY_PRICE: &str = "/restate/index/Ware/by_price";

#[object(was = "Article", require = "operate", index(own(seller), public, anonymous, authorize = is_own))]
struct Ware {
    #[index(public, anonymous)]
    price: u32,
    #[index(public)]
    seller: String,
    prices: Log<u32>,
}

fn is_own(request: &IndexRequest) -> bool {
    request.is_caller("seller")
}

fn is_offered(ware: &Ware, _: &AccessRequest) -> bool {
    ware.price > 0
}

#[handlers]
impl Ware {
    #[handler(anonymous, authorize = is_offered)]
    fn price(&self, _cx: &Read) -> u32 {
        self.price
    }

    #[handler(anonymous)]
    fn prices(&self, _cx: &Read) -> &Log<u32> {
        &self.prices
    }

    #[handler(anonymous)]
    fn sender(&self, cx: &Read) -> String {
        format!("{:?} {:?}", cx.caller(), cx.header("cookie"))
    }

    #[handler(anonymous)]
    fn picture(&self, _cx: &Read) -> String {
        "x".repeat(100_000)
    }

    #[handler(anonymous)]
    fn margins(&self, _cx: &Read) -> &Log<u32> {
        panic!("the secret is {}", self.price)
    }

    fn seller(&self, _cx: &Read) -> String {
        self.seller.clone()
    }

    fn offer(&mut self, _cx: &mut Turn, price: u32) {
        self.price = price;
        self.prices.push(price);
    }
}

impl Site {
    /// Serves `Board`, which has no requirement, and a `Ware` with the price 3.
    async fn shop(settings: IngressSettings) -> Self {
        let mut config = config::Config::default();
        config.auth.required = true;
        let node = Headless::founded(Registry::builder().bind::<Ware>().bind::<Board>().build()).await;
        let ingress = TestIngress::serve(node, Arc::default(), &config, settings, Duration::from_secs(60));
        let admin = ingress.token("root", "admin", json!({})).await;
        let site = Self { ingress, reads: Arc::default(), admin };
        site.offer(3).await;
        site
    }

    async fn offer(&self, price: u32) {
        let reply = self.ingress.request_as(&self.admin, "POST /Ware/tea/offer", &price.to_string()).await;
        assert_eq!(reply.status, 200, "{reply:?}");
    }
}

#[tokio::test]
async fn visitor_reads_anonymous_targets_and_stores_nothing() {
    let site = Site::shop(settings().with_anonymous_rate(1_000)).await;
    let customer = site.ingress.token("customer", "invoke", json!({})).await;
    for (path, body) in [
        (PRICE, "3"),
        ("/restate/call/Article/tea/price", "3"),
        ("/Ware/tea/prices?offset=-1", "[3]"),
        ("/restate/index/Ware/by_price/count", r#"{"count":1,"exact":true}"#),
    ] {
        // The customer lacks the role that the type requires.
        for token in ["", &customer] {
            assert_eq!(site.ingress.request_as(token, &format!("GET {path}"), "").await.body, body, "{path}");
        }
    }
    let headers = [("cookie", "abide_session=1"), ("x-abide-caller", "root"), ("x-abide-leads", "1")];
    let reply = site.get("/Ware/tea/sender", &headers).await;
    assert_eq!((reply.json(), reply.header("x-abide-leads")), (json!("None None"), None));

    for price in [4, 5] {
        site.offer(price).await;
        let reply = request(site.ingress.addr, "POST /Ware/tea/price", &[("idempotency-key", "i")], "").await;
        assert_eq!(reply.json(), price);
    }
    for unauthorized in ["/Ware/draft/price", "/restate/index/Ware/own?eq=root"] {
        assert_eq!(site.get(unauthorized, &[]).await.status, 403, "{unauthorized}");
    }
}

#[tokio::test]
async fn visitor_gets_one_refusal_for_all_other_targets() {
    let site = Site::shop(settings().with_anonymous_rate(1_000)).await;
    let unknown = site.get("/Missing/k/get", &[]).await;
    for path in [
        "/Missing/k/get",
        "/Ware/tea/missing",
        "/Ware/tea/seller",
        "/Ware/tea/price/send",
        "/Board/b/count",
        "/Board/b/close",
        "/Board/b/hidden",
        "/restate/index/Ware/by_seller",
        "/restate/index/Board/by_price",
        "/restate/batch/call",
        "/abide.transaction/run",
        "/restate/invocation/Ware/tea/price/i/output",
        "/restate/lookup",
        "/restate/live/token",
    ] {
        for method in ["GET", "POST"] {
            let reply = site.ingress.request_as("", &format!("{method} {path}"), "").await;
            assert_eq!((reply.status, &reply.body), (401, &unknown.body), "{method} {path}");
        }
        let event = site.subscribe(&[], json!([{ "id": "1", "watch": path }])).await.data().await;
        assert_eq!(event["error"], unknown.json(), "{path}");
    }
    assert_eq!(site.get(PRICE, &[("authorization", "Bearer expired")]).await.status, 401);
    assert_eq!(site.get(&format!("{PRICE}?access_token=expired"), &[]).await.status, 401);
    let large = Request::post(PRICE).header(JSON.0, JSON.1).body(" ".repeat((256 << 10) + 1)).unwrap();
    assert_eq!(site.ingress.service.clone().call(large).await.unwrap().status(), 401);

    let closed = Site::shop(settings().with_anonymous_rate(0)).await;
    assert_eq!(closed.get(PRICE, &[]).await.body, unknown.body);
}

#[tokio::test]
async fn visitor_follows_changes_with_watches_and_live_queries() {
    let site = Site::shop(settings().with_anonymous_rate(1_000)).await;
    let subscribe = async |path: &str| site.subscribe(&[], json!([{ "id": "1", "watch": path }])).await;
    let mut readers = [
        (site.watch(PRICE, &[]).await, ""),
        (site.watch(BY_PRICE, &[]).await, "/hits/0/values/0"),
        (subscribe(PRICE).await, "/value"),
        (subscribe(BY_PRICE).await, "/value/hits/0/values/0"),
    ];
    for price in [3, 4] {
        for (events, pointer) in &mut readers {
            assert_eq!(events.data().await.pointer(pointer), Some(&json!(price)), "{pointer}");
        }
        site.offer(4).await;
    }
}

#[tokio::test]
async fn text_of_a_panic_in_open_responses_reaches_only_operators() {
    let site = Site::shop(settings().with_anonymous_rate(1_000)).await;
    let path = "/Ware/tea/margins";
    let bearer = format!("Bearer {}", site.admin);
    let user = format!("Bearer {}", site.ingress.token("user", "invoke", json!({})).await);
    let callers = [(&[("authorization", &*bearer)][..], true), (&[("authorization", &*user)], false), (&[], false)];
    for (headers, is_operator) in callers {
        let subscribe = async |entry: Json| site.subscribe(headers, json!([entry])).await.data().await.to_string();
        let texts = [
            site.get(&format!("{path}?argument=0"), headers).await.body,
            site.get(&format!("{path}?offset=-1"), headers).await.body,
            site.watch(&format!("{path}?argument=0"), headers).await.data().await.to_string(),
            subscribe(json!({ "id": "1", "watch": path, "argument": 0 })).await,
            subscribe(json!({ "id": "1", "stream": path })).await,
        ];
        for text in texts {
            assert!(text.contains("AB0501") && text.contains("secret") == is_operator, "{text}");
        }
    }
}

#[tokio::test]
async fn visitors_over_their_limits_are_refused_while_tokens_pass() {
    let many: Json = (0..100).map(|id| json!({ "id": id.to_string(), "watch": PRICE })).collect();
    for (rate, cause) in [(1, "the quota `anonymous`"), (1_000, "too many watchers")] {
        let site = Site::shop(settings().with_anonymous_rate(rate)).await;
        let mut events = site.subscribe(&[], many.clone()).await;
        let mut refused = 0;
        for _ in 0..100 {
            let event = events.data().await;
            refused += usize::from(event["status"] == 429 && event["error"].to_string().contains(cause));
        }
        assert!(refused > 0, "{cause}");
        let bearer = format!("Bearer {}", site.admin);
        assert_eq!(site.watch(PRICE, &[("authorization", &bearer)]).await.data().await, 3);
    }
}

#[tokio::test]
async fn stalled_visitors_leave_the_memory_and_quota_of_other_callers() {
    let site = Site::shop(settings().with_anonymous_rate(1_000)).await;
    let unsent = &site.ingress.service.0.unsent_events;
    let free = unsent.free();
    let mut stalled = site.watch("/Ware/tea/picture", &[]).await;
    stalled.body.frame().await.unwrap().unwrap();
    assert!(unsent.free() < free);
    assert_eq!(unsent.reservation([127, 0, 0, 1].into()).client_total(), 0);

    site.ingress.set_quota(QuotaSubject::Service("Ware"), "1 0").await;
    for path in [PRICE, BY_PRICE].repeat(10) {
        assert_eq!(site.get(path, &[]).await.status, 200);
    }
    site.offer(4).await;
}

#[test]
fn mark_on_anything_but_a_public_native_read_has_no_effect() {
    let registry = Registry::builder().bind::<Ware>().build();
    let marked = registry.bound().next().unwrap().descriptor();
    assert!(anonymous::opens_handler(marked, 0));
    let changes: [fn(&mut HandlerDescriptor); 4] = [
        |handler| handler.access = Access::Exclusive,
        |handler| handler.form = Form::Flow,
        |handler| handler.public = false,
        |handler| handler.input = Payload::Media(Media::any()),
    ];
    for change in changes {
        let mut service = marked.clone();
        change(&mut service.handlers[0]);
        assert!(!anonymous::opens_handler(&service, 0) && Requirement::of(&service, 0).is_some());
    }
}
