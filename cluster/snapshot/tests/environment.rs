//! Checks how a bucket's endpoint, region and credentials come from the environment.
//!
//! Each case uploads from a child process with its own variables and home directory. All endpoints are on loopback.
#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

use std::{
    env, fs,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    process::Command,
    thread,
};

use abide_snapshot::{S3Credentials, StoreRetryPolicy, open};
use tempfile::TempDir;
use test_s3::{ACCESS_KEY_ID, Fault, SECRET_ACCESS_KEY, TestS3};

const LOCATION: &str = "ABIDE_TEST_LOCATION";
const KEY: (&str, &str) = ("AWS_ACCESS_KEY_ID", ACCESS_KEY_ID);
const SECRET: (&str, &str) = ("AWS_SECRET_ACCESS_KEY", SECRET_ACCESS_KEY);

struct AwsFixture {
    s3: TestS3,
    home: TempDir,
}

impl AwsFixture {
    fn new() -> Self {
        Self { s3: TestS3::start(), home: tempfile::tempdir().unwrap() }
    }

    fn write(&self, name: &str, content: &str) {
        let path = self.home.path().join(".aws").join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    /// Uploads one object. The error is the output of the child process.
    fn upload(&self, location: &str, variables: &[(&str, &str)]) -> Result<(), String> {
        let output = Command::new(env::current_exe().unwrap())
            .args(["--exact", "child_uploads", "--ignored"])
            .env_clear()
            .env("PATH", env::var_os("PATH").unwrap())
            .env("HOME", self.home.path())
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .envs(["SSO", "SSO_OIDC", "STS"].map(|service| (format!("AWS_ENDPOINT_URL_{service}"), self.s3.endpoint())))
            .env(LOCATION, location)
            .envs(variables.iter().copied())
            .output()
            .unwrap();
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        assert!(self.s3.remove_object("key"));
        Ok(())
    }
}

#[tokio::test]
#[ignore = "runs as a child process of the other tests"]
async fn child_uploads() {
    let location = env::var(LOCATION).unwrap().parse().unwrap();
    let policy = StoreRetryPolicy { attempts: 1, ..StoreRetryPolicy::default() };
    let store = open(&location, S3Credentials::Chain, policy).await.unwrap();
    store.put_if_absent("key", "abc".into()).await.unwrap();
}

#[test]
fn upload_with_object_lock_sends_content_md5() {
    let aws = AwsFixture::new();
    aws.s3.set_fault(Some(Fault::ChecksumRequired));
    aws.upload(&aws.s3.location(""), &[KEY, SECRET]).unwrap();
    assert_eq!(aws.s3.last_header("content-md5").unwrap(), "kAFQmDzST7DWlj99KOF/cg==");
}

#[test]
fn region_with_endpoint_prefers_location_then_variable_then_profile() {
    let aws = AwsFixture::new();
    let signed_region = |options: &str, variables: &[(&str, &str)]| {
        aws.upload(&format!("{}{options}", aws.s3.location("")), variables).unwrap();
        aws.s3.last_header("authorization").unwrap().split('/').nth(2).unwrap().to_owned()
    };
    assert_eq!(signed_region("", &[KEY, SECRET]), "us-east-1");
    assert_eq!(signed_region("", &[KEY, SECRET, ("AWS_REGION", "")]), "us-east-1");
    aws.write("config", "[default]\nregion = eu-west-1\n");
    assert_eq!(signed_region("", &[KEY, SECRET]), "eu-west-1");
    let variables = [KEY, SECRET, ("AWS_REGION", "eu-west-2")];
    assert_eq!(signed_region("", &variables), "eu-west-2");
    assert_eq!(signed_region("&region=eu-west-3", &variables), "eu-west-3");
}

/// Sets no region, so a store that ignored the endpoint would fail to open instead of contacting AWS.
#[test]
fn endpoint_prefers_location_then_s3_variable_then_general_variable() {
    let aws = AwsFixture::new();
    let other = TestS3::start();
    let right = aws.s3.endpoint();
    let wrong = other.endpoint();
    let location = "s3://bucket?allow_http=true";
    aws.upload(location, &[KEY, SECRET, ("AWS_ENDPOINT_URL", &right)]).unwrap();
    aws.upload(location, &[KEY, SECRET, ("AWS_ENDPOINT_URL", &wrong), ("AWS_ENDPOINT_URL_S3", &right)]).unwrap();
    aws.upload(&aws.s3.location(""), &[KEY, SECRET, ("AWS_ENDPOINT_URL_S3", &wrong)]).unwrap();
    aws.write("config", &format!("[default]\nendpoint_url = {right}\n"));
    aws.upload(location, &[KEY, SECRET]).unwrap();
    assert_eq!(other.requests(), 0);
}

#[test]
fn endpoint_variable_without_tls_needs_allow_http() {
    let aws = AwsFixture::new();
    let error = aws.upload("s3://bucket", &[KEY, SECRET, ("AWS_ENDPOINT_URL", &aws.s3.endpoint())]).unwrap_err();
    assert!(error.contains("AWS_ENDPOINT_URL") && error.contains("allow_http=true"), "{error}");
    assert_eq!(aws.s3.requests(), 0);
}

/// Sets no region, so the store fails to open instead of contacting AWS.
#[test]
fn endpoint_variables_with_ignore_option_are_unused() {
    let aws = AwsFixture::new();
    let endpoint = aws.s3.endpoint();
    for name in ["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"] {
        let variables = [KEY, SECRET, (name, &endpoint), ("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true")];
        let error = aws.upload("s3://bucket", &variables).unwrap_err();
        assert!(error.contains("no region is set"), "{error}");
        aws.upload(&aws.s3.location(""), &variables).unwrap();
    }
}

/// The store recognizes this case by the SDK's wording.
#[test]
fn upload_without_credentials_is_denied() {
    let aws = AwsFixture::new();
    let error = aws.upload(&aws.s3.location(""), &[]).unwrap_err();
    assert!(error.contains("Denied {"), "{error}");
    assert_eq!(aws.s3.requests(), 0);
}

#[test]
fn profile_with_credential_process_signs_requests() {
    let aws = AwsFixture::new();
    let keys = format!(r#""AccessKeyId":"{ACCESS_KEY_ID}","SecretAccessKey":"{SECRET_ACCESS_KEY}""#);
    aws.write("keys.json", &format!(r#"{{"Version":1,{keys},"SessionToken":"from-process"}}"#));
    aws.write("config", "[default]\ncredential_process = cat \"$HOME/.aws/keys.json\"\n");
    aws.upload(&aws.s3.location(""), &[]).unwrap();
    assert_eq!(aws.s3.last_header("x-amz-security-token").unwrap(), "from-process");
}

#[test]
fn profile_with_sso_signs_requests() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let portal = thread::spawn(move || {
        let (mut socket, _) = listener.accept().unwrap();
        let lines = BufReader::new(&socket).lines().map(Result::unwrap);
        let request: String = lines.take_while(|line| !line.is_empty()).collect();
        let keys = format!(r#""accessKeyId":"{ACCESS_KEY_ID}","secretAccessKey":"{SECRET_ACCESS_KEY}""#);
        let body = format!(r#"{{"roleCredentials":{{{keys},"sessionToken":"from-sso","expiration":4102444800000}}}}"#);
        write!(socket, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
        request
    });
    let aws = AwsFixture::new();
    let profile = "[default]\nsso_session = work\nsso_account_id = 123456789012\nsso_role_name = backup\n";
    aws.write("config", &format!("{profile}[sso-session work]\nsso_region = eu-west-1\nsso_start_url = {endpoint}\n"));
    // `aws sso login` names this file after the SHA-1 of the session's name.
    let login = r#"{"accessToken":"login-token","expiresAt":"2100-01-01T00:00:00Z"}"#;
    aws.write("sso/cache/e274eeff768c6396088ec6eb091f4bf4d47ab1e0.json", login);

    aws.upload(&aws.s3.location(""), &[("AWS_ENDPOINT_URL_SSO", &endpoint)]).unwrap();

    assert_eq!(aws.s3.last_header("x-amz-security-token").unwrap(), "from-sso");
    assert!(portal.join().unwrap().contains("login-token"));
}
