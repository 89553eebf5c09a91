//! Query parameters of reads, and the headers for caches and browsers.

use super::*;

#[tokio::test]
async fn plain_get_with_an_argument_passes_it_to_the_handler() {
    let site = Site::open().await;
    site.change("a/add", r#""first""#).await;
    site.change("a/add", r#""second""#).await;
    assert_eq!(site.get("/Board/a/at?argument=1", &[]).await.json(), "second");
    assert_eq!(site.get("/Board/a/notes?argument=1", &[]).await.json()["entries"], json!(["second"]));
    for query in ["argument=%22one%22", "argumnet=1"] {
        assert_eq!(site.get(&format!("/Board/a/at?{query}"), &[]).await.status, 400, "{query}");
    }
    let both = request(site.ingress.addr, "GET /Board/a/at?argument=1", &[JSON], "0").await;
    assert!(both.status == 400 && both.body.contains("exclude each other"), "{both:?}");
}

#[tokio::test]
async fn watch_with_an_unknown_parameter_gets_400() {
    let site = Site::open().await;
    let refused = site.get("/Board/a/at?argument=0&arg=1", &[EVENTS]).await;
    assert!(refused.status == 400 && refused.body.contains("unknown parameter `arg`"), "{refused:?}");
    assert_eq!(site.get("/Board/a/count?arg=1", &[]).await.status, 200);
}

#[tokio::test]
async fn results_and_errors_forbid_caching_and_sniffing() {
    let site = Site::open().await;
    site.change("a/add", r#""first""#).await;
    let paths = ["count", "at?argument=7", "missing", "notes?offset=-1", "notes?offset=-1&live=long-poll"];
    for path in paths {
        let reply = site.get(&format!("/Board/a/{path}"), &[]).await;
        assert_eq!(reply.header("cache-control"), Some("no-store"), "{path}");
        assert_eq!(reply.header("x-content-type-options"), Some("nosniff"), "{path}");
        assert_eq!(reply.header("cross-origin-resource-policy"), Some("same-origin"), "{path}");
        assert!(reply.header("vary").unwrap().split(", ").any(|name| name == "accept"), "{path}");
    }
}

#[tokio::test]
async fn long_poll_with_a_known_etag_gets_304() {
    const POLL: &str = "/Board/a/notes?offset=-1&live=long-poll";
    let site = Site::open().await;
    site.change("a/add", r#""first""#).await;
    let first = site.get(POLL, &[]).await;
    let known = [("if-none-match", first.header("etag").unwrap())];
    assert_eq!(site.get(POLL, &known).await.status, 304);
    site.change("a/add", r#""second""#).await;
    assert_eq!(site.get(POLL, &known).await.json(), json!(["first", "second"]));
}

#[tokio::test]
async fn allowed_origin_may_send_and_read_everything_of_the_live_routes() {
    const ORIGIN: &str = "https://app.example";
    let mut config = config::Ingress::default();
    config.origins = vec![ORIGIN.to_owned()];
    let site = Site::start(IngressSettings::new(&config, config.addr, limit(100)), &config::Config::default()).await;
    let requested = [("origin", ORIGIN), ("access-control-request-headers", "authorization,content-type")];
    for path in ["/restate/live", "/restate/live/token"] {
        let preflight = request(site.ingress.addr, &format!("OPTIONS {path}"), &requested, "").await;
        assert_eq!(preflight.header("access-control-allow-headers"), Some("authorization,content-type"));

        let body = r#"{"subscriptions":[{"id":"1","watch":"/Board/a/count"}]}"#;
        let mut client = RawClient::connect(site.ingress.addr).await;
        let headers = format!("host: localhost\r\norigin: {ORIGIN}\r\ncontent-type: application/json");
        client
            .write(format!("POST {path} HTTP/1.1\r\n{headers}\r\ncontent-length: {}\r\n\r\n{body}", body.len()))
            .await;
        let reply = client.read_head().await.unwrap();
        assert_eq!((reply.status, reply.header("access-control-allow-origin")), (200, Some(ORIGIN)), "{path}");
        assert_eq!(reply.header("access-control-expose-headers"), Some("*"), "{path}");
        assert_eq!(reply.header("cross-origin-resource-policy"), Some("cross-origin"), "{path}");

        let foreign = [("origin", "https://other.example"), JSON];
        assert_eq!(request(site.ingress.addr, &format!("POST {path}"), &foreign, body).await.status, 403, "{path}");
    }
}
