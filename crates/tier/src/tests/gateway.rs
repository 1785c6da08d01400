//! An S3 server on loopback, behind a gateway that responds to some requests itself.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use bytes::Bytes;

use crate::{Bucket, ObjectStoreOptions, Sink, StoreError, absence, claim};

const PATH: &str = "topics/a";
const OBJECT: &str = "PLG object";
const NOT_FOUND: Response = (404, "404 page not found");
const MAINTENANCE: Response = (200, "<html><body>Back soon</body></html>");

type Response = (u16, &'static str);

#[derive(Default)]
struct Server {
    objects: BTreeMap<String, String>,
    /// The gateway's response to the requests whose first line starts with this.
    page: Option<(&'static str, Response)>,
    /// The `Content-MD5` of the last request.
    checksum: Option<String>,
}

impl Server {
    fn respond(&mut self, line: &str, body: String) -> (u16, String) {
        if let Some((_, (status, page))) = self.page.filter(|(start, _)| line.starts_with(start)) {
            return (status, page.into());
        }
        let words = Vec::from_iter(line.split(' '));
        let Some(key) = words[1].strip_prefix("/b/") else {
            let entries = self.objects.iter().map(|(key, object)| {
                let (size, time) = (object.len(), "2026-01-01T00:00:00Z");
                format!("<Contents><Key>{key}</Key><Size>{size}</Size><LastModified>{time}</LastModified></Contents>")
            });
            let entries = String::from_iter(entries);
            return (
                200,
                format!("<ListBucketResult>{entries}</ListBucketResult>"),
            );
        };
        match (words[0], self.objects.get(key).cloned()) {
            ("PUT", _) => drop(self.objects.insert(key.into(), body)),
            ("DELETE", _) => drop(self.objects.remove(key)),
            (_, Some(object)) => return (200, object),
            (_, None) => return (404, "<Error><Code>NoSuchKey</Code></Error>".into()),
        }
        (200, String::new())
    }
}

fn serve(server: &Mutex<Server>, mut socket: &TcpStream) {
    let mut reader = BufReader::new(socket);
    let lines = reader.by_ref().lines().map(Result::unwrap);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
    let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name));
    let mut body = vec![0; header("content-length: ").map_or(0, |it| it.parse().unwrap())];
    reader.read_exact(&mut body).unwrap();
    let mut server = server.lock().unwrap();
    server.checksum = header("content-md5: ").map(str::to_owned);
    let (status, body) = server.respond(&head[0], String::from_utf8(body).unwrap());
    let len = body.len();
    let body = if head[0].starts_with("HEAD") {
        ""
    } else {
        &body
    };
    let response = format!(
        "HTTP/1.1 {status} X\r\netag: \"1\"\r\nconnection: close\r\ncontent-length: {len}\r\n\r\n{body}"
    );
    socket.write_all(response.as_bytes()).unwrap();
}

/// A bucket with one object, behind a gateway with this page.
async fn bucket(start: &'static str, page: Response) -> (Bucket, Arc<Mutex<Server>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let server = Arc::new(Mutex::new(Server::default()));
    let served = server.clone();
    std::thread::spawn(move || {
        listener
            .incoming()
            .for_each(|it| serve(&served, &it.unwrap()))
    });
    let mut options = ObjectStoreOptions::new("s3://b".parse().unwrap());
    let variables = [
        ("AWS_ENDPOINT_URL", endpoint.as_str()),
        ("AWS_ACCESS_KEY_ID", "a"),
        ("AWS_SECRET_ACCESS_KEY", "b"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
    ];
    options.variables = variables
        .map(|(name, value)| (name.into(), value.into()))
        .into();
    let bucket = Bucket::open(&options, false).unwrap();
    bucket
        .put(PATH, vec!["PLG ".into(), "object".into()])
        .await
        .unwrap();
    server.lock().unwrap().page = Some((start, page));
    (bucket, server)
}

#[track_caller]
fn assert_unavailable<T: std::fmt::Debug>(result: Result<T, StoreError>) {
    assert!(
        matches!(result, Err(StoreError::Unavailable(_))),
        "{result:?}"
    );
}

#[tokio::test]
async fn a_page_in_place_of_an_object_is_an_outage() {
    for page in [
        NOT_FOUND,
        MAINTENANCE,
        (404, "<Error><Code>NoRoute</Code></Error>"),
    ] {
        for start in ["GET /b/", "GET"] {
            let (bucket, _) = bucket(start, page).await;
            assert_unavailable(bucket.get(PATH, None).await);
            assert_unavailable(bucket.get(PATH, Some(0..4)).await);
        }
        let (bucket, _) = bucket("HEAD", page).await;
        assert_eq!(
            bucket.has(PATH, |size| size == OBJECT.len() as u64).await,
            Ok(true)
        );
    }
}

#[tokio::test]
async fn a_page_is_neither_an_empty_bucket_nor_a_stored_upload() {
    for page in [NOT_FOUND, MAINTENANCE] {
        let (bucket, _) = bucket("", page).await;
        assert_unavailable(claim::is_used(&bucket).await);
        assert_unavailable(bucket.has(PATH, |size| size == OBJECT.len() as u64).await);
        assert_unavailable(bucket.put(PATH, vec![OBJECT.into()]).await);
    }
}

#[tokio::test]
async fn a_listing_confirms_a_missing_or_corrupt_object() {
    let (bucket, _) = bucket("GET /b/topics/bare", (404, "")).await;
    for path in ["topics/bare", "topics/coded"] {
        assert_eq!(
            bucket.get(path, None).await,
            Err(StoreError::Missing(path.into()))
        );
        assert_eq!(bucket.has(path, |_| true).await, Ok(false));
    }
    bucket.put(PATH, vec!["garbage".into()]).await.unwrap();
    assert_eq!(bucket.get(PATH, None).await, Ok(Bytes::from("garbage")));
}

#[tokio::test]
async fn a_missing_bucket_is_no_missing_object() {
    let (bucket, _) = bucket("", (404, "<Error><Code>NoSuchBucket</Code></Error>")).await;
    let refused = StoreError::Refused("the object store's bucket does not exist".into());
    assert_eq!(bucket.get(PATH, None).await, Err(refused.clone()));
    assert_eq!(bucket.has(PATH, |_| true).await, Err(refused.clone()));
    assert_eq!(bucket.delete(&[PATH.into()]).await, Err(refused));
}

#[tokio::test]
async fn uploads_have_a_checksum_and_deletions_need_no_post() {
    for status in [403, 404] {
        let (bucket, server) = bucket("POST", (status, "")).await;
        let checksum = server.lock().unwrap().checksum.clone();
        assert_eq!(checksum.as_deref(), Some("pTcgb/AScbNwLvEyB2TEYw=="));
        bucket.delete(&[PATH.into()]).await.unwrap();
        assert_eq!(server.lock().unwrap().objects, BTreeMap::new());
    }
}

#[tokio::test]
async fn an_empty_mount_point_lacks_no_object() {
    let dir = tempfile::tempdir().unwrap();
    let bucket = Bucket::directory(dir.path()).unwrap();
    assert_unavailable(absence::get(&bucket, PATH, None).await);
    claim::first(&bucket, uuid::Uuid::nil()).await.unwrap();
    let missing = Err(StoreError::Missing(PATH.into()));
    assert_eq!(absence::get(&bucket, PATH, None).await, missing);
}
