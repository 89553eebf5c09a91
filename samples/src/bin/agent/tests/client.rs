//! Tests of the HTTP client against servers on loopback.

use std::cell::RefCell;
use std::convert::Infallible;
use std::future::ready;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use futures_util::stream;
use tokio::net::TcpListener;

use crate::model::{Message, Model as _, ModelError, Reply, ToolCall};
use crate::openai::OpenAi;
use crate::scripted::ScriptedModel;

async fn reply_of(url: &str, question: &str) -> Result<Reply, ModelError> {
    let model = OpenAi::new(url, "small".to_owned(), Some("secret".to_owned())).unwrap();
    let streamed = RefCell::new(String::new());
    let on_text = |text: String| {
        streamed.borrow_mut().push_str(&text);
        Ok(())
    };
    let reply = model.reply(vec![Message::User { text: question.to_owned() }], &on_text).await?;
    assert_eq!(reply.text, streamed.take());
    Ok(reply)
}

/// Serves `body` with one byte in each frame.
async fn reply_from(status: StatusCode, body: &'static str) -> Result<Reply, ModelError> {
    let respond = move |headers: HeaderMap, _request: Bytes| {
        assert_eq!(headers["authorization"], "Bearer secret");
        let frames = stream::iter(body.bytes().map(|byte| Ok::<_, Infallible>(vec![byte])));
        ready((status, [("retry-after", "7")], Body::from_stream(frames)))
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/v1/", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, Router::new().route("/v1/chat/completions", post(respond))).into_future());
    reply_of(&url, "hi").await
}

#[tokio::test]
async fn reply_in_single_bytes_is_assembled() {
    let body = concat!(
        ": comment\r\n\r\n",
        "data: {\"choices\":[{\"delta\":{\"content\":\"Grüße\"}}],\"usage\":null}\r\n\r\n",
        r#"data: {"choices":[{"delta":{"tool_calls":[{"index":0,"id":"a","function":{"name":"weather","arguments":"{"}}]}}]}"#,
        "\n\n",
        r#"data:{"choices":[{"delta":{"content":null,"tool_calls":[{"index":0,"function":{"arguments":"}"}}]}}]}"#,
        "\n\ndata: {\"choices\":[],\"usage\":{\"total_tokens\":12}}\n\ndata: [DONE]\n\n",
    );
    let call = ToolCall { id: "a".to_owned(), name: "weather".to_owned(), arguments: "{}".to_owned() };
    let expected = Reply { text: "Grüße".to_owned(), calls: vec![call], tokens: Some(12), ..Reply::default() };
    assert_eq!(reply_from(StatusCode::OK, body).await.unwrap(), expected);
}

#[tokio::test]
async fn failures_of_the_provider_are_classified() {
    let busy = reply_from(StatusCode::TOO_MANY_REQUESTS, "").await;
    assert!(matches!(&busy, Err(ModelError::Busy { retry_after: Some(after), .. }) if after == "7"), "{busy:?}");
    let refused = reply_from(StatusCode::UNAUTHORIZED, "bad key").await;
    assert!(matches!(&refused, Err(ModelError::Refused { status: 401, body }) if body == "bad key"), "{refused:?}");
    let broken = reply_from(StatusCode::OK, "data: {\"choices\":[]}\n\n").await;
    assert!(matches!(broken, Err(ModelError::Broken(_))), "{broken:?}");
    let many = concat!(
        r#"data: {"choices":[{"delta":{"tool_calls":[{"index":0},{"index":1},{"index":2},{"index":3},{"index":4},"#,
        r#"{"index":5},{"index":6},{"index":7},{"index":8}]}}]}"#,
        "\n",
    );
    let many = reply_from(StatusCode::OK, many).await;
    assert!(matches!(many, Err(ModelError::TooLarge("calls"))), "{many:?}");
}

#[tokio::test]
async fn reply_cut_short_keeps_its_tokens() {
    let body = concat!(
        "data: {\"choices\":[{\"finish_reason\":\"length\"}]}\n",
        "data: {\"choices\":[],\"usage\":{\"total_tokens\":12}}\ndata: [DONE]\n",
    );
    let expected = Reply { tokens: Some(12), cut_short: Some("length".to_owned()), ..Reply::default() };
    assert_eq!(reply_from(StatusCode::OK, body).await.unwrap(), expected);
}

#[tokio::test]
async fn error_that_quotes_the_key_is_not_shown() {
    for status in [StatusCode::UNAUTHORIZED, StatusCode::OK] {
        let error = reply_from(status, "data: {\"error\":\"secret\"}\ndata: [DONE]\n").await.unwrap_err();
        assert!(!error.to_string().contains("secret"), "{error}");
    }
}

#[tokio::test]
async fn calls_without_an_index_or_with_the_same_one_stay_apart() {
    let without = concat!(
        r#"data: {"choices":[{"delta":{"tool_calls":[{"id":"a","function":{"name":"one"}},{"id":"b"},"#,
        r#"{"id":"","function":{"name":"two"}}]}}]}"#,
        "\ndata: [DONE]\n",
    );
    let same = concat!(
        r#"data: {"choices":[{"delta":{"tool_calls":[{"index":0,"id":"a","function":{"name":"one"}},"#,
        r#"{"index":0,"id":"b","function":{"name":"t"}},{"index":0,"function":{"name":"wo"}}]}}]}"#,
        "\ndata: [DONE]\n",
    );
    for body in [without, same] {
        let reply = reply_from(StatusCode::OK, body).await.unwrap();
        assert_eq!(reply.calls.iter().map(|call| &call.name).collect::<Vec<_>>(), ["one", "two"]);
    }
}

#[tokio::test]
async fn scripted_model_asked_about_the_weather_calls_two_tools() {
    let scripted = ScriptedModel::bind().unwrap();
    let url = scripted.url().unwrap();
    tokio::spawn(scripted.serve());
    let reply = reply_of(&url, "How is the Weather?").await.unwrap();
    assert_eq!(reply.calls.iter().map(|call| &call.name).collect::<Vec<_>>(), ["weather", "weather"]);
    assert!(reply.tokens.is_some());
}
