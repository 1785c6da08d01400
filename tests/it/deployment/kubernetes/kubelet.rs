//! Stands in for the kubelet: runs each pod's command, with its environment and volumes, as a local process.
//!
//! Three things differ from a container. Mount paths are moved into a directory of the pod. A pod's DNS name
//! becomes a loopback address of its own. And a pod listens on that address in place of `0.0.0.0`.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::control_plane::{ControlPlane, NAMESPACE, Process};
use crate::support::binary;
use crate::support::shell::Ran;

/// Ordinals that have an address.
pub const MAX_PODS: u8 = 8;

pub fn pod_name(ordinal: u8) -> String {
    format!("pilgrimage-{ordinal}")
}

pub fn pod_host(ordinal: u8) -> String {
    let pod = pod_name(ordinal);
    format!("{pod}.pilgrimage-nodes.{NAMESPACE}.svc.cluster.local")
}

pub fn pod_address(ordinal: u8, port: u16) -> SocketAddr {
    ([127, 0, 0, 10 + ordinal], port).into()
}

/// The directory that stands for a PersistentVolumeClaim.
pub fn claim_dir(plane: &ControlPlane, claim: &str) -> PathBuf {
    plane.dir.path().join("claims").join(claim)
}

pub async fn secret(plane: &ControlPlane, name: &str) -> BTreeMap<String, String> {
    let secret = plane.get(&format!("secrets/{name}")).await;
    let decode = |value| String::from_utf8(BASE64_STANDARD.decode(text(value)).unwrap()).unwrap();
    let data = secret["data"].as_object().unwrap().iter();
    data.map(|(key, value)| (key.clone(), decode(value)))
        .collect()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

struct Container {
    pod_uid: String,
    process: Process,
    is_stopping: bool,
}

/// The running containers, by ordinal.
#[derive(Default)]
pub struct Kubelet(BTreeMap<u8, Container>);

impl Kubelet {
    pub fn running(&self) -> Vec<u8> {
        self.0.keys().copied().collect()
    }

    /// Stops the containers of deleted pods, and starts those of new pods with an ordinal below `limit`.
    /// A container that exits by itself fails the test.
    pub async fn sync(&mut self, plane: &ControlPlane, limit: u8) {
        let pods = plane.get("pods").await;
        let pods = items(&pods["items"]);
        for (ordinal, container) in &mut self.0 {
            let child = &mut container.process.child;
            if let Some(status) = child.try_wait().unwrap() {
                let is_expected = container.is_stopping && status.success();
                assert!(is_expected, "pod {ordinal} ended with {status}");
                continue;
            }
            let is_it = |pod: &Value| pod["metadata"]["uid"] == container.pod_uid;
            if !container.is_stopping && !pods.iter().any(is_it) {
                kill_process(Pid::from_child(child), Signal::TERM).unwrap();
                container.is_stopping = true;
            }
        }
        self.0.retain(|_, container| {
            let status = container.process.child.try_wait().unwrap();
            !(container.is_stopping && status.is_some_and(|status| status.success()))
        });
        for pod in pods {
            let index = &pod["metadata"]["labels"]["apps.kubernetes.io/pod-index"];
            let ordinal: u8 = text(index).parse().unwrap();
            if ordinal < limit && !self.0.contains_key(&ordinal) {
                let container = start(plane, pod, ordinal).await;
                self.0.insert(ordinal, container);
            }
        }
    }
}

async fn start(plane: &ControlPlane, pod: &Value, ordinal: u8) -> Container {
    let (name, uid) = (pod_name(ordinal), text(&pod["metadata"]["uid"]));
    let root = plane.dir.path().join(format!("{name}-{uid}"));
    let container = &pod["spec"]["containers"][0];
    let mut mounts = Vec::new();
    for mount in items(&container["volumeMounts"]) {
        let mut volumes = items(&pod["spec"]["volumes"]).iter();
        let volume = volumes.find(|volume| volume["name"] == mount["name"]);
        let path = text(&mount["mountPath"]);
        fill(plane, pod, volume.unwrap(), &root.join(&path[1..])).await;
        mounts.push(path);
    }

    let localise = |value: &Value| {
        let own = pod_address(ordinal, 0).ip().to_string();
        let mut value = text(value).replace("$(POD_NAME)", &name);
        value = value.replace("0.0.0.0", &own);
        for other in 0..MAX_PODS {
            value = value.replace(&pod_host(other), &pod_address(other, 0).ip().to_string());
        }
        assert!(!value.contains(".svc"), "{value} would be looked up in DNS");
        let words = value.split(' ').map(|word| {
            match mounts
                .iter()
                .any(|mount| Path::new(word).starts_with(mount))
            {
                true => format!("{}{word}", root.display()),
                false => word.to_owned(),
            }
        });
        words.collect::<Vec<_>>().join(" ")
    };
    let command_of = |container: &Value| {
        let mut words = items(&container["command"]).iter().map(&localise);
        let mut command = Command::new(words.next().unwrap());
        let bin = Path::new(binary()).parent().unwrap().display();
        command
            .args(words)
            .env_clear()
            .env("PATH", format!("{bin}:/usr/bin:/bin"))
            .env("TMPDIR", root.join("tmp"))
            .env("KUBERNETES_SERVICE_HOST", "127.0.0.1")
            .env("KUBERNETES_SERVICE_PORT", plane.port.to_string());
        for variable in items(&container["env"]) {
            let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
                Some("status.podIP") => pod_address(ordinal, 0).ip().to_string(),
                Some(path) => field(pod, path).to_owned(),
                None => localise(&variable["value"]),
            };
            command.env(text(&variable["name"]), value);
        }
        command
    };
    for init in items(&pod["spec"]["initContainers"]) {
        Ran::new(&[text(&init["name"])], command_of(init).output().unwrap()).ok();
    }
    Container {
        pod_uid: uid.to_owned(),
        process: Process::spawn(&mut command_of(container), root.join("log")),
        is_stopping: false,
    }
}

/// The value of a `fieldPath`. A label that the pod lacks is empty.
fn field<'a>(pod: &'a Value, path: &str) -> &'a str {
    match path.split_once("['") {
        Some((_, label)) => {
            let label = &pod["metadata"]["labels"][label.trim_end_matches("']")];
            label.as_str().unwrap_or_default()
        }
        None => text(path.split('.').fold(pod, |value, key| &value[key])),
    }
}

/// Provides a volume at `dir`.
async fn fill(plane: &ControlPlane, pod: &Value, volume: &Value, dir: &Path) {
    if let Some(claim) = volume["persistentVolumeClaim"]["claimName"].as_str() {
        fs::create_dir_all(claim_dir(plane, claim)).unwrap();
        fs::create_dir_all(dir.parent().unwrap()).unwrap();
        return symlink(claim_dir(plane, claim), dir).unwrap();
    }
    fs::create_dir_all(dir).unwrap();
    if let Some(name) = volume["secret"]["secretName"].as_str() {
        let mode = volume["secret"]["defaultMode"].as_u64().unwrap() as u32;
        for (key, value) in secret(plane, name).await {
            fs::write(dir.join(&key), value).unwrap();
            fs::set_permissions(dir.join(&key), Permissions::from_mode(mode)).unwrap();
        }
    }
    // The API server adds this volume for the pod's service account.
    if volume["projected"].is_object() {
        let account = text(&pod["spec"]["serviceAccountName"]);
        let token = plane.run(&format!("kubectl create token {account}"));
        fs::write(dir.join("token"), token.text()).unwrap();
        fs::write(dir.join("ca.crt"), &plane.ca).unwrap();
        fs::write(dir.join("namespace"), NAMESPACE).unwrap();
    }
}
