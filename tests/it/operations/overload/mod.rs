//! The sum of a node's limits. One user takes all that the node gives, a second one is served all the while, and the
//! node stays within its memory limit.

mod cgroup;
mod greedy;
mod neighbour;

use std::cell::Cell;

use futures_util::future::join_all;
use rustix::process::{Resource, getrlimit, setrlimit};

use crate::support::Rng;
use crate::support::server::Server;
use cgroup::Cgroup;
use greedy::{Greedy, Load};
use neighbour::Neighbour;

struct Trial {
    server: Server,
    greedy: Greedy,
    neighbour: Neighbour,
    limit: u64,
    // Removed after the node has ended.
    _cgroup: Option<Cgroup>,
}

impl Trial {
    async fn start(limit: u64, crowd: usize) -> Self {
        let mut open_files = getrlimit(Resource::Nofile);
        open_files.current = open_files.maximum;
        setrlimit(Resource::Nofile, open_files).unwrap();
        let arguments = format!("--kafka-listen 0 --push-allow 127.0.0.1 --memory-limit {limit}");
        let cgroup = Cgroup::with_limit(limit);
        let server = Server::start_with(&Vec::from_iter(arguments.split(' '))).await;
        match &cgroup {
            Some(cgroup) => cgroup.add(server.node.pid()),
            None => println!("No cgroup can be created here, so only the peak is checked."),
        }
        Self {
            neighbour: Neighbour::set_up(&server).await,
            greedy: Greedy::set_up(&server, crowd).await,
            server,
            limit,
            _cgroup: cgroup,
        }
    }

    /// Pushes these loads together. The neighbour keeps ordering, and once more when all are at their height.
    async fn push(&self, loads: &[Load]) {
        println!("Pushing {loads:?}");
        let (node, is_done) = (&self.server.node, Cell::new(false));
        let pushing = async {
            // The other loads need connections too, so those run out last.
            let (last, first): (Vec<_>, _) = loads.iter().partition(|it| **it == Load::Connections);
            for loads in [first, last] {
                join_all(loads.into_iter().map(|load: &Load| self.greedy.push(*load))).await;
            }
            is_done.set(true);
        };
        let ordering = async {
            while !is_done.get() {
                self.neighbour.order(node).await;
            }
            self.neighbour.order(node).await;
        };
        tokio::join!(pushing, ordering);
        // The kernel can drop the pages of the program itself.
        let peak = node.memory("VmHWM:") - node.memory("RssFile:");
        let objects = self.greedy.objects();
        println!("{objects} objects; the peak is {} MiB", peak >> 20);
        assert!(peak < self.limit, "{loads:?}: {} MiB", peak >> 20);
        self.greedy.disconnect().await;
    }

    async fn push_at_random(&self, rng: &mut Rng, loads: &[Load]) {
        self.push(&[(); 3].map(|()| loads[rng.index(loads.len())]))
            .await;
    }
}

#[tokio::test]
#[ignore = "soak: needs the whole machine for minutes"]
async fn one_user_cannot_take_a_node_from_another() {
    let trial = Trial::start(192 << 20, 12).await;
    // The objects stay, so that the next kind is soon refused, and the requests meet a full node.
    for load in Load::OBJECTS {
        trial.greedy.delete(2).await;
        trial.push(&[load]).await;
    }
    for load in Load::REQUESTS {
        trial.push(&[load]).await;
    }
    let loads = [Load::OBJECTS, Load::REQUESTS].concat();
    trial.push_at_random(&mut Rng(1), &loads).await;
}

#[tokio::test]
#[ignore = "soak: fills a node with each kind of object, and takes minutes"]
async fn no_mix_of_loads_takes_a_node_from_another_user() {
    let trial = Trial::start(256 << 20, 100).await;
    let loads = [Load::OBJECTS, Load::REQUESTS].concat();
    for load in &loads {
        trial.push(&[*load]).await;
        trial.greedy.delete(usize::MAX).await;
    }
    let seed = jiff::Timestamp::now().as_second().unsigned_abs();
    println!("Seed {seed}");
    let mut rng = Rng(seed);
    for _ in 0..20 {
        trial.push_at_random(&mut rng, &loads).await;
        trial.greedy.delete(rng.index(500)).await;
    }
}
