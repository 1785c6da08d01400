//! The settings of the secured Compose override, run as processes on this machine.

use std::future::ready;
use std::path::Path;
use std::process::Command;

use crate::ROOT;
use crate::support::tls_site::{Process, Site};
use crate::support::{binary, own_port, wait_until};

const PASSWORD: &str = "compose-password";

/// The names and values in the block of a Compose file that begins with the line `head`.
fn block<'a>(yaml: &'a str, head: &str) -> Vec<(&'a str, &'a str)> {
    let depth = |line: &str| line.len() - line.trim_start().len();
    let lines = yaml.lines().skip_while(|line| *line != head).skip(1);
    let lines = lines.take_while(|line| line.is_empty() || depth(head) < depth(line));
    lines
        .filter_map(|line| line.trim().split_once(": "))
        .collect()
}

#[tokio::test]
async fn the_override_runs_three_nodes_with_authentication_and_tls() {
    let root = Path::new(ROOT);
    let files = ["docker-compose.yml", "packaging/docker-compose.secure.yml"]
        .map(|name| std::fs::read_to_string(root.join(name)).unwrap());
    let site = Site::empty();
    let (bin, path) = (Path::new(binary()).parent().unwrap(), std::env::var("PATH"));
    let path = format!("{}:{}", bin.display(), path.unwrap());
    for (yaml, service) in files.iter().zip(["  secret:", "  certificates:"]) {
        let service = block(yaml, service);
        let (_, command) = service.iter().find(|(key, _)| *key == "command").unwrap();
        let [script]: [String; 1] = serde_json::from_str(command).unwrap();
        // They run at every start.
        for _ in 0..2 {
            let mut sh = Command::new("sh");
            sh.args(["-c", &script]).current_dir(site.path(""));
            assert!(sh.env("PATH", &path).output().unwrap().status.success());
        }
    }
    assert!(!site.path("tls/ca-key.pem").exists());

    let ports = [(); 3].map(|()| (own_port(), own_port()));
    let mut nodes = Vec::new();
    for (number, (http, peer)) in (1..).zip(ports) {
        let mut start = site.command(&format!("start --storage data{number}"));
        let heads = ["x-environment: &environment", &format!("  broker{number}:")];
        let blocks = files
            .iter()
            .flat_map(|yaml| heads.map(|at| block(yaml, at)));
        for (name, value) in blocks.flatten() {
            let mut value = value.trim_matches('"').replace("/secret/", "");
            for (other, (_, peer)) in (1..).zip(ports) {
                value = value.replace(&format!("broker{other}:9080"), &format!("127.0.0.1:{peer}"));
            }
            let value = value
                .replace("0.0.0.0:9080", &format!("127.0.0.1:{peer}"))
                .replace("0.0.0.0:8080", &format!("0.0.0.0:{http}"))
                .replace("0.0.0.0:9092", "0.0.0.0:0")
                .replace("0.0.0.0:19092", "0.0.0.0:0")
                .replace("${PILGRIMAGE_ADMIN_PASSWORD:-}", PASSWORD);
            if name.starts_with("PILGRIMAGE_") {
                start.env(name, value);
            }
        }
        nodes.push(Process::spawn(&mut start));
    }

    for (node, (port, _)) in nodes.iter_mut().zip(ports) {
        node.wait_for_output("is ready").await;
        let get = |flags: &str| {
            let flags = format!("--resolve broker2:{port}:127.0.0.1 {flags}");
            site.curl(&format!("https://broker2:{port}/v1/nodes"), &flags)
        };
        assert_eq!(get("").status, 401);
        wait_until("three nodes with HTTPS addresses", || {
            let nodes = get(&format!("--user admin:{PASSWORD}")).body;
            ready(nodes.matches("https://localhost:808").count() == 3)
        })
        .await;
    }
}
