//! The least that a durable write costs on axum and tokio: append the body to one file, share the flush, respond.
//!
//! `compare.py` and `counts.py` start it like a node. This builds it as `target/release/floor`:
//! `cargo build --release --workspace --bin floor`.

use std::io::{self, Write};
use std::sync::mpsc;
use std::{env, fs};

use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::post;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

type Append = (Bytes, oneshot::Sender<u64>);

fn write_groups(mut file: fs::File, appends: &mpsc::Receiver<Append>) -> io::Result<()> {
    let (mut buffer, mut next, runtime) = (Vec::new(), 0, Handle::current());
    while let Ok(first) = appends.recv() {
        let group: Vec<_> = std::iter::once(first).chain(appends.try_iter()).collect();
        buffer.clear();
        for (body, _) in &group {
            buffer.extend_from_slice(body);
        }
        file.write_all(&buffer)?;
        file.sync_data()?;
        let base = next;
        next += group.len() as u64;
        // One wake-up of the runtime for the whole group.
        runtime.spawn(async move {
            for ((_, reply), offset) in group.into_iter().zip(base..) {
                let _ = reply.send(offset);
            }
        });
    }
    Ok(())
}

async fn publish(
    State(appends): State<mpsc::Sender<Append>>,
    body: Bytes,
) -> Result<String, StatusCode> {
    let failed = StatusCode::INTERNAL_SERVER_ERROR;
    let (reply, offset) = oneshot::channel();
    appends.send((body, reply)).map_err(|_| failed)?;
    let offset = offset.await.map_err(|_| failed)?;
    Ok(format!(r#"{{"partition":0,"offset":{offset}}}"#))
}

#[tokio::main]
async fn main() -> io::Result<()> {
    let storage = env::args().find_map(|word| Some(word.strip_prefix("--storage=")?.to_owned()));
    let storage = storage.ok_or_else(|| io::Error::other("usage: floor --storage=DIR"))?;
    fs::create_dir_all(&storage)?;
    let file = fs::File::create(storage + "/log")?;
    let (sender, appends) = mpsc::channel();
    let routes = Router::new()
        .route("/v1/topics/{topic}/publish", post(publish))
        // The scripts prepare their topics first.
        .fallback(async |_: Bytes| StatusCode::NO_CONTENT);
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    writeln!(io::stdout(), "Console http://{}/", listener.local_addr()?)?;
    tokio::select! {
        served = axum::serve(listener, routes.with_state(sender)) => served,
        written = tokio::task::spawn_blocking(move || write_groups(file, &appends)) => written?,
    }
}
