use super::*;

#[tokio::test]
async fn health_version_and_metrics() {
    let api = TestApi::with_desk();
    assert_eq!(api.send(Method::GET, "/health", "").await, (200, json!({ "clock_off_ms": 0, "logs_ahead_ms": 0 })));
    for prefix in ["", "/v2", "/v3", "/v4", "/v5"] {
        let (status, version) = api.send(Method::GET, &format!("{prefix}/version"), "").await;
        assert_eq!((status, &version["max_admin_api_version"]), (200, &5.into()), "{prefix}");
        assert_eq!(version["ingress_endpoint"], "http://127.0.0.1:8080/");
    }
    assert_eq!(api.send(Method::GET, "/v1/version", "").await.0, 400);
    let (status, page) = api.send(Method::GET, "/metrics", "").await;
    assert!(status == 200 && page.as_str().unwrap().contains("# TYPE abide_process_open_files gauge"), "{page}");
}

#[tokio::test]
async fn health_of_a_stopping_node_is_503() {
    let api = TestApi::default();
    api.health.enter(Phase::Stopping);
    let response = api.response(Method::GET, "/health", Body::empty()).await;
    assert_eq!(response.status(), 503);
    assert!(response.headers().contains_key("retry-after"));
}
