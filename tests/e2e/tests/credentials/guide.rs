//! Runs the setup commands of `ops/manual/src/operate/access.md`.

use std::fs;
use std::path::Path;
use std::process::Command;

use e2e::report;

const PRELUDE: &str = r#"
trap 'code=$?; [ $code = 0 ] || tail n?.log >&2; kill -9 $(jobs -p); exit $code' EXIT
begun=$(date +%s%3N)
"#;

/// Checks every node with the guide's tokens, and with a session from the first node.
const CHECKS: &str = r#"
echo "guide: three nodes with TLS and tokens after $(($(date +%s%3N) - begun)) ms" >time
request() { curl --silent --noproxy '*' --cacert certs/ca.pem --retry 20 --output body --write-out '%{http_code}' "$@"; }
test "$(abide cluster nodes --json | jq '.nodes | length')" = 3
test "$(request --cookie-jar jar --dump-header head --data-urlencode token@n1/admin-token https://127.0.0.1:9071/ui/sign-in)" = 303
grep 'HttpOnly; SameSite=Lax; Secure' head
for n in 1 2 3; do
    test "$(request -X POST https://127.0.0.1:808$n/Missing/call)" = 401
    test "$(request -X POST --oauth2-bearer "$app" https://127.0.0.1:808$n/Missing/call)" = 404
    test "$(request --oauth2-bearer "$(cat n1/admin-token)" https://127.0.0.1:907$n/version)" = 200
    grep https://127.0.0.1:808$n body
    test "$(request https://127.0.0.1:907$n/ui)" = 401
    test "$(request --cookie jar https://127.0.0.1:907$n/ui)" = 200
done
"#;

#[test]
fn guide_yields_three_nodes_with_tls_and_tokens() {
    if Command::new("jq").arg("--version").output().is_err() {
        return e2e::skip("the guide on access needs jq");
    }
    let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../ops/manual/src/operate/access.md"))
        .unwrap();
    let section = page.split("\n## ").nth(1).unwrap();
    let steps: String = section.split("```sh\n").skip(1).map(|block| block.split("```").next().unwrap()).collect();
    // The guide's ports are fixed, so each run needs a loopback address of its own.
    let [.., high, low] = std::process::id().to_be_bytes();
    let script = format!("{PRELUDE}{steps}{CHECKS}").replace("127.0.0.1", &format!("127.252.{high}.{low}"));
    let folder = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(super::ABIDE, folder.path().join("abide")).unwrap();
    let ended = Command::new("timeout")
        .args(["180", "bash", "-euxo", "pipefail", "-c", &script])
        .current_dir(&folder)
        .env("PATH", format!("{}:{}", folder.path().display(), std::env::var("PATH").unwrap()))
        .env("XDG_CONFIG_HOME", folder.path().join("config"))
        .output()
        .unwrap();
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
    report(fs::read_to_string(folder.path().join("time")).unwrap().trim());
}
