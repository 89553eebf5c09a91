//! The objects, and the responses to requests for them.

use std::{
    collections::{BTreeMap, HashMap},
    time::SystemTime,
};

use bytes::Bytes;
use hyper::{Response, http::response::Builder};

/// Entries in one page of a listing. It is small, so that tests need several pages.
const PAGE_ENTRIES_MAX: usize = 50;

/// Google's generations are times in microseconds.
const FIRST_GENERATION: i64 = 1_700_000_000_000_000;

#[derive(Debug)]
struct Object {
    bytes: Bytes,
    generation: i64,
    modified: SystemTime,
}

impl Object {
    fn headers(&self) -> Builder {
        // Google's ETag depends only on the content, so it cannot serve as a version.
        let etag = format!("\"{:032x}\"", self.bytes.len());
        Response::builder().header("etag", etag).header("x-goog-generation", self.generation)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Bucket {
    objects: BTreeMap<String, Object>,
    writes: i64,
}

impl Bucket {
    pub(crate) fn keys(&self) -> Vec<String> {
        self.objects.keys().cloned().collect()
    }

    pub(crate) fn insert(&mut self, key: &str, bytes: Bytes) {
        self.writes += 1;
        let object = Object { bytes, generation: FIRST_GENERATION + self.writes, modified: SystemTime::now() };
        self.objects.insert(key.to_owned(), object);
    }

    /// `condition` is the value of `x-goog-if-generation-match`. A missing object has the generation 0.
    pub(crate) fn put(&mut self, key: &str, bytes: Bytes, condition: Option<&str>) -> Response<Bytes> {
        let current = self.objects.get(key).map_or(0, |object| object.generation);
        match condition.map(str::parse::<i64>) {
            Some(Err(_)) => return error(400, "InvalidArgument"),
            Some(Ok(required)) if required != current => return error(412, "PreconditionFailed"),
            Some(Ok(_)) | None => {}
        }
        self.insert(key, bytes);
        with_body(self.objects[key].headers(), Bytes::new())
    }

    pub(crate) fn get(&self, key: &str) -> Response<Bytes> {
        let Some(object) = self.objects.get(key) else { return error(404, "NoSuchKey") };
        let headers = object.headers().header("last-modified", httpdate::fmt_http_date(object.modified));
        with_body(headers, object.bytes.clone())
    }

    pub(crate) fn delete(&mut self, key: &str) -> Response<Bytes> {
        match self.objects.remove(key) {
            Some(_) => with_body(Response::builder().status(204), Bytes::new()),
            None => error(404, "NoSuchKey"),
        }
    }

    pub(crate) fn list(&self, query: &str) -> Response<Bytes> {
        let options: HashMap<_, _> = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        let prefix = options.get("prefix").map_or("", String::as_str);
        let after = options.get("continuation-token").map_or("", String::as_str);

        // The elements by the name of their object or folder.
        let mut entries = BTreeMap::new();
        for (key, object) in &self.objects {
            let Some(rest) = key.strip_prefix(prefix) else { continue };
            if let Some((folder, _)) = rest.split_once('/').filter(|_| options.contains_key("delimiter")) {
                let name = format!("{prefix}{folder}/");
                entries.insert(name.clone(), format!("<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>"));
            } else {
                let modified = humantime::format_rfc3339_millis(object.modified);
                let size = object.bytes.len();
                let fields = format!("<Key>{key}</Key><LastModified>{modified}</LastModified><Size>{size}</Size>");
                entries.insert(key.clone(), format!("<Contents>{fields}</Contents>"));
            }
        }
        entries.retain(|name, _| name.as_str() > after);

        let mut page: String = entries.values().take(PAGE_ENTRIES_MAX).map(String::as_str).collect();
        if entries.len() > PAGE_ENTRIES_MAX {
            let last = entries.keys().nth(PAGE_ENTRIES_MAX - 1).expect("the page is full");
            page += &format!("<NextContinuationToken>{last}</NextContinuationToken>");
        }
        with_body(Response::builder(), format!("<ListBucketResult>{page}</ListBucketResult>").into())
    }
}

pub(crate) fn error(status: u16, code: &str) -> Response<Bytes> {
    let body = format!("<?xml version='1.0'?><Error><Code>{code}</Code><Message>The request failed.</Message></Error>");
    with_body(Response::builder().status(status), body.into())
}

fn with_body(response: Builder, body: Bytes) -> Response<Bytes> {
    response.header("content-length", body.len()).body(body).expect("these are valid headers")
}
