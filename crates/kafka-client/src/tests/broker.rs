//! A scripted broker on loopback.

use std::sync::Arc;

use bytes::Bytes;
use pilgrimage_kafka_wire::messages::ApiVersionsResponse;
use pilgrimage_kafka_wire::{Request, RequestHeader, ResponseBody, decode_request, frame_len};
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::{Address, Settings};

/// Returns the bytes of the response, or `None` to close the connection. The number counts the connection's requests
/// from 0. For ApiVersions, `None` means all versions.
pub(super) type Script = fn(&RequestHeader, Request, usize) -> Option<Bytes>;

pub(super) fn respond(header: &RequestHeader, response: impl ResponseBody) -> Option<Bytes> {
    Some(header.respond(&response).unwrap().into_bytes())
}

pub(super) async fn start(tls: Option<ServerConfig>, script: Script) -> Address {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let tls = tls.map(|it| TlsAcceptor::from(Arc::new(it)));
    tokio::spawn(async move {
        loop {
            let (socket, tls) = (listener.accept().await.unwrap().0, tls.clone());
            tokio::spawn(async move {
                match tls {
                    Some(tls) => serve(tls.accept(socket).await.ok()?, script).await,
                    None => serve(socket, script).await,
                }
            });
        }
    });
    Address {
        host: "127.0.0.1".into(),
        port,
    }
}

async fn serve(mut stream: impl AsyncRead + AsyncWrite + Unpin, script: Script) -> Option<()> {
    for number in 0.. {
        let prefix = stream.read_u32().await.ok()?.to_be_bytes();
        let mut frame = vec![0; frame_len(prefix, 1 << 20).ok()?];
        stream.read_exact(&mut frame).await.ok()?;
        let (header, request) = decode_request(frame.into()).unwrap();
        let versions = matches!(request, Request::ApiVersions(_));
        let usual = || versions.then(|| respond(&header, ApiVersionsResponse::supported()))?;
        stream
            .write_all(&script(&header, request, number).or_else(usual)?)
            .await
            .ok()?;
        stream.flush().await.ok()?;
    }
    None
}

pub(super) fn settings(address: &Address, lines: &str) -> Settings {
    super::read(format!("bootstrap.servers={address}\n{lines}")).unwrap()
}
