//! Sessions of the web UI that begin with a JWT.

use abide_access::SignInMethod;
use abide_model::access::{AccessAction, InstallToken, TokenRow, USER_SIGN_OUTS_MAX};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{Ed25519KeyPair, KeyPair as _};

use super::*;

fn key() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap()
}

/// Returns the JWT of an admin, with `changes` applied.
fn sign(changes: &Value) -> String {
    let mut claims = json!({"iss": "test", "aud": "abide", "sub": "ada", "role": "admin", "exp": u32::MAX});
    claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    let message = [json!({"alg": "EdDSA"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(key().sign(message.as_bytes())))
}

fn groups(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{number:036}")).collect()
}

fn config() -> Config {
    let mut config = Config::default();
    let auth = &mut config.auth;
    auth.required = true;
    auth.jwt.issuer = "test".into();
    auth.jwt.audience = "abide".into();
    auth.jwt.keys =
        json!({"kty": "OKP", "crv": "Ed25519", "x": URL_SAFE_NO_PAD.encode(key().public_key())}).to_string();
    config
}

async fn cluster() -> TestApi {
    let api = TestApi::with_config(Headless::founded(fixtures::registry()).await, &config());
    let row = TokenRow { hash: vec![1; 32], ..TokenRow::default() };
    let install = InstallToken { node: 1, row, session_key: vec![2; 32] };
    api.engine.access().order(AccessAction::Install(install)).await.unwrap();
    api.engine.access().confirm().await.unwrap();
    api
}

/// An admin port that shares only meta with the others, like that of another node.
struct AdminPort {
    access: Authenticator,
    router: Router,
}

impl AdminPort {
    fn new(api: &TestApi, config: &Config) -> Self {
        let access = Authenticator::new(&api.engine, config).unwrap();
        let ingress = SocketAddr::from(([127, 0, 0, 1], 8080));
        let health = api.health.clone();
        let router = router(&api.engine, Transport::default(), config, ingress, recorder().clone(), health, &access);
        Self { access, router }
    }

    async fn send(&self, method: &str, path: &str, cookie: &str, form: String) -> Response {
        let request = Request::builder().method(method).uri(path).header("cookie", cookie);
        let request = request.header("content-length", form.len()).body(Body::from(form)).unwrap();
        self.router.clone().oneshot(request).await.unwrap()
    }

    /// Returns the cookies of a new session.
    async fn sign_in(&self, jwt: &str) -> String {
        let response = self.send("POST", "/ui/sign-in", "", format!("token={jwt}")).await;
        assert_eq!(response.status(), 303);
        let lines = response.headers().get_all("set-cookie").iter().inspect(|line| assert!(line.len() <= 4_096));
        lines.map(|line| line.to_str().unwrap().split(';').next().unwrap()).collect::<Vec<_>>().join("; ")
    }

    async fn status(&self, path: &str, cookie: &str) -> u16 {
        self.send("GET", path, cookie, String::new()).await.status().as_u16()
    }
}

#[tokio::test]
async fn session_of_a_large_jwt_is_small_and_works_on_every_node_until_it_signs_out() {
    let api = cluster().await;
    let [first, second] = [(); 2].map(|()| AdminPort::new(&api, &config()));
    let jwt = sign(&json!({"groups": groups(300)}));
    assert!(jwt.len() > 15_000);
    let cookie = first.sign_in(&jwt).await;
    let other = first.sign_in(&jwt).await;
    assert!(cookie.len() < 700, "{cookie}");
    assert_eq!([second.status("/ui/audit", &cookie).await, second.status("/audit", &cookie).await], [200, 401]);

    assert_eq!(first.send("POST", "/ui/sign-out", &cookie, String::new()).await.status(), 303);
    for port in [first, second, AdminPort::new(&api, &config())] {
        assert_eq!([port.status("/ui/audit", &cookie).await, port.status("/ui/audit", &other).await], [401, 200]);
    }
}

#[tokio::test]
async fn session_outlives_its_jwt_only_after_a_sign_in_through_the_provider() {
    let api = cluster().await;
    let access = AdminPort::new(&api, &config()).access;
    let identity = access.authenticate(Some(&sign(&json!({})))).await.unwrap().unwrap();
    let expired = sign(&json!({"exp": 1}));
    let start = |method| access.jwt_session(access.new_session_id(&identity), &expired, &identity, method).unwrap();
    assert_eq!(access.resume(&start(SignInMethod::Form)).await.unwrap_err().status, 401);

    let session = start(SignInMethod::Provider);
    assert_eq!(access.resume(&session).await.unwrap().unwrap(), identity);
    assert_eq!((session.expires_at - session.id.started_at) / 3_600_000, 8);
    // An open page or a bulk order holds the session without a cookie.
    access.sign_out(session.id).await.unwrap();
    assert_eq!(access.resume(&session).await.unwrap_err().status, 401);
}

#[tokio::test]
async fn session_ends_when_the_mapping_of_roles_changes() {
    let api = cluster().await;
    let cookie = AdminPort::new(&api, &config()).sign_in(&sign(&json!({}))).await;
    let mut changed = config();
    changed.auth.jwt.roles = vec!["admin=view".to_owned()];
    assert_eq!(AdminPort::new(&api, &changed).status("/ui", &cookie).await, 401);
}

#[tokio::test]
async fn jwt_that_is_limited_to_the_ingress_starts_no_session() {
    let api = cluster().await;
    let port = AdminPort::new(&api, &config());
    for claims in [json!({"role": "invoke"}), json!({"abide_key_prefixes": ["a"]})] {
        let response = port.send("POST", "/ui/sign-in", "", format!("token={}", sign(&claims))).await;
        assert_eq!(response.status(), 403);
        assert!(!response.headers().contains_key("set-cookie"));
    }
}

#[tokio::test]
async fn small_session_deletes_the_further_cookies_of_a_large_one() {
    let api = cluster().await;
    let port = AdminPort::new(&api, &config());
    let large = port.sign_in(&sign(&json!({"claims": groups(200)}))).await;
    let response = port.send("POST", "/ui/sign-in", &large, format!("token={}", sign(&json!({})))).await;
    let lines = response.headers().get_all("set-cookie");
    let is_deleted: Vec<_> = lines.iter().map(|line| line.to_str().unwrap().contains("Max-Age=0")).collect();
    assert_eq!(is_deleted, [false, true, true]);
}

#[tokio::test]
async fn sessions_of_two_users_have_separate_sign_outs() {
    let api = cluster().await;
    let access = AdminPort::new(&api, &config()).access;
    let ada = access.authenticate(Some(&sign(&json!({})))).await.unwrap().unwrap();
    let bob = access.authenticate(Some(&sign(&json!({"sub": "bob"})))).await.unwrap().unwrap();
    let oldest = [&ada, &bob].map(|identity| access.new_session_id(identity));
    for _ in 0..=USER_SIGN_OUTS_MAX {
        access.sign_out(access.new_session_id(&bob)).await.unwrap();
    }
    assert_eq!(oldest.map(|session| access.has_signed_out(session)), [false, true]);
}

#[tokio::test]
async fn session_without_room_for_its_claims_runs_no_handler() {
    let api = cluster().await;
    let port = AdminPort::new(&api, &config());
    for (count, parts, expected) in [(50, 1, 200), (200, 3, 200), (300, 1, 403)] {
        let jwt = sign(&json!({"claims": groups(count)}));
        let cookie = port.sign_in(&jwt).await;
        assert_eq!(cookie.split(';').count(), parts);
        assert_eq!(port.status("/ui", &cookie).await, 200);

        let identity = port.access.authenticate(Some(&jwt)).await.unwrap().unwrap();
        let id = port.access.new_session_id(&identity);
        let session = port.access.jwt_session(id, &jwt, &identity, SignInMethod::Provider).unwrap();
        let request = Request::builder().method("POST").uri("/services/Desk/handlers/print/invoke").extension(session);
        let response =
            port.router.clone().oneshot(request.body(Body::from(r#"{"key":"a","input":1}"#)).unwrap()).await.unwrap();
        assert_eq!(response.status(), expected);
    }
}

#[tokio::test]
async fn key_rotation_ends_cookies_open_pages_and_query_tokens() {
    let api = cluster().await;
    let [first, second] = [(); 2].map(|()| AdminPort::new(&api, &config()));
    let access = &second.access;
    let jwt = sign(&json!({}));
    let cookie = second.sign_in(&jwt).await;
    let query = access.issue_query_token(Some(&jwt)).await.unwrap().token;
    let identity = access.authenticate_query(&query).await.unwrap().unwrap();
    let page = access.jwt_session(access.new_session_id(&identity), &jwt, &identity, SignInMethod::Form).unwrap();

    first.access.rotate_session_key().await.unwrap();
    assert_eq!(second.status("/ui/audit", &cookie).await, 401);
    assert_eq!(access.authenticate_query(&query).await.unwrap_err().status, 401);
    assert_eq!(access.resume(&page).await.unwrap_err().status, 401);
    assert_eq!(second.status("/ui/audit", &first.sign_in(&jwt).await).await, 200);
}

#[tokio::test]
async fn sign_in_and_change_of_an_open_cluster_are_audited_before_their_response() {
    // Like a restarted node, another port lacks the queue of the first.
    let newest = async |api: &TestApi| {
        let stored = AdminPort::new(api, &Config::default()).access.audit(None, 10, None).await.unwrap();
        serde_json::to_string(&stored).unwrap()
    };
    let closed = cluster().await;
    AdminPort::new(&closed, &config()).sign_in(&sign(&json!({}))).await;
    assert!(newest(&closed).await.contains("/ui/sign-in"));

    let engine = Headless::founded(fixtures::registry()).await;
    let open = TestApi::with_config(engine, &Config::default());
    AdminPort::new(&open, &Config::default()).send("DELETE", "/services/Desk/state/a", "", String::new()).await;
    assert!(newest(&open).await.contains("/services/Desk/state/a"));
}
