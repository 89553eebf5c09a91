//! The state of a deployment in Postgres.

use e2e::postgres::TestPostgres;

use super::*;

#[tokio::test]
async fn projection_in_the_settings_copies_any_bytes_of_a_later_deployment() {
    let Some(postgres) = TestPostgres::start().await else { return };
    let program = Program::new(app("actors")).env("ABIDE_POSTGRES__SERVICES", "Cart");
    let program = program.env("ABIDE_POSTGRES__URL", postgres.url());
    let process = program.start();
    let mut played = join(&process, 6, object(json!({}))).await;

    let deep = "[".repeat(50_000) + &"]".repeat(50_000);
    let fields: [(&str, &[u8]); 7] = [
        ("bytes", b"\xff\x00"),
        ("deep", deep.as_bytes()),
        ("empty", b""),
        ("huge", b"1e999999"),
        ("items", b" [2, -1.5e3] "),
        ("nul\0", b"true"),
        ("text", br#""\ud83d\ude00 \ud83d \ude00 \"[""#),
    ];
    let answer = call(&process, "/Cart/c1/add");
    let mut attempt = played.attempt().await;
    attempt.journal().await;
    for (field, value) in fields {
        attempt.say(SET_STATE, &[(1, Text(field)), (3, Raw(&message(&[(1, Raw(value))])))]);
    }
    attempt.finish("1");
    assert_eq!(answer.await.unwrap().status, 200);

    let query = "SELECT f.key, left(f.value::text, 20) FROM abide.cart_state, jsonb_each(state) f ORDER BY 1";
    let rows = [
        r#"bytes|{"$binary": "ff00"}"#,
        r#"deep|{"$binary": "5b5b5b5"#,
        r#"empty|{"$binary": ""}"#,
        r#"huge|{"$binary": "3165393"#,
        "items|[2, -1500]",
        "nul\u{fffd}|true",
        "text|\"\u{1f600} \u{fffd} \u{fffd} \\\"[\"",
    ];
    postgres.wait_for(query, &rows).await;
}
