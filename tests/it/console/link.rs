//! A network between the browser and a node, which a test can cut.

use std::io::Result;
use std::net::SocketAddr;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::support::Node;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Up,
    /// A `POST` reaches the node, and its connection ends when the response begins.
    LosesResponses,
    Cut,
}

pub(super) struct Link {
    address: SocketAddr,
    state: watch::Sender<State>,
    _task: JoinSet<()>,
}

impl Link {
    pub(super) async fn to(node: &Node) -> Self {
        let target: SocketAddr = node.url()["http://".len()..].parse().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (state, seen) = watch::channel(State::Up);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((browser, _)) = listener.accept().await {
                connections.spawn(relay(browser, target, seen.clone()));
            }
        });
        Self {
            address,
            state,
            _task: task,
        }
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(super) fn set(&self, state: State) {
        self.state.send_replace(state);
    }
}

async fn relay(
    mut browser: TcpStream,
    target: SocketAddr,
    state: watch::Receiver<State>,
) -> Result<()> {
    let mut node = TcpStream::connect(target).await?;
    let (mut request, mut response) = (vec![0; 65_536], vec![0; 65_536]);
    let mut loses_response = false;
    loop {
        tokio::select! {
            read = browser.read(&mut request) => {
                let (bytes, now) = (&request[..read?], *state.borrow());
                if bytes.is_empty() || now == State::Cut {
                    return Ok(());
                }
                loses_response |= now == State::LosesResponses && bytes.starts_with(b"POST ");
                node.write_all(bytes).await?;
            }
            read = node.read(&mut response) => {
                let bytes = &response[..read?];
                if bytes.is_empty() || loses_response {
                    return Ok(());
                }
                browser.write_all(bytes).await?;
            }
        }
    }
}
