//! The chart's roller against the real StatefulSet and disruption controllers. The test sets the pods' readiness.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use super::control_plane::{ControlPlane, NAMESPACE, Process};
use super::kubelet::pod_name;
use crate::support::wait_until;

/// Ready since this time, a pod has outlasted `minReadySeconds`.
const PAST: &str = "2020-01-01T00:00:00Z";
/// Ready since this time, it has not.
const FUTURE: &str = "2200-01-01T00:00:00Z";

/// The image of each pod, by ordinal.
async fn images(plane: &ControlPlane) -> Vec<Value> {
    let pods = plane.get("pods").await;
    let pods = pods["items"].as_array().unwrap().iter();
    pods.map(|pod| pod["spec"]["containers"][0]["image"].clone())
        .collect()
}

async fn has_images(plane: &ControlPlane, expected: [&str; 3]) {
    let what = format!("the images are {expected:?}");
    wait_until(&what, || async { images(plane).await == expected }).await;
}

fn set_ready(plane: &ControlPlane, ordinal: u8, status: &str, since: &str) {
    let ready = json!({"type": "Ready", "status": status, "lastTransitionTime": since});
    let patch = json!({"status": {"phase": "Running", "conditions": [ready]}});
    let pod = pod_name(ordinal);
    let line = format!("kubectl patch pod {pod} --subresource status --type merge -p {patch}");
    plane.run(&line).ok();
}

/// Upgrades the release, and runs its roller's command with the roller's service account.
fn upgrade(plane: &ControlPlane, image: &str) -> Process {
    let line = format!("helm upgrade pilgrimage CHART --set image={image}");
    plane.run(&line).ok();
    let roller = plane.run("kubectl get deployment pilgrimage-roller -o json");
    let roller = roller.json();
    let pod = &roller["spec"]["template"]["spec"];
    let account = pod["serviceAccountName"].as_str().unwrap();
    let token = plane.run(&format!("kubectl create token {account}"));
    let dir = plane.dir.path();
    fs::write(dir.join("token"), token.text()).unwrap();
    fs::write(dir.join("ca.crt"), &plane.ca).unwrap();
    fs::write(dir.join("namespace"), NAMESPACE).unwrap();

    let container = &pod["containers"][0];
    let words = container["command"].as_array().unwrap().iter();
    let mut words = words.map(|word| word.as_str().unwrap());
    let mut command = Command::new(words.next().unwrap());
    command.args(words).env_clear();
    for variable in container["env"].as_array().unwrap() {
        let [name, value] = ["name", "value"].map(|key| variable[key].as_str().unwrap());
        command.env(name, value);
    }
    command
        .env("PATH", "/usr/bin:/bin")
        .env("KUBERNETES_SERVICE_HOST", "127.0.0.1")
        .env("KUBERNETES_SERVICE_PORT", plane.port.to_string())
        .env("SERVICE_ACCOUNT", dir)
        .env("TMPDIR", dir)
        .env("DONE_FILE", dir.join("done"));
    Process::spawn(&mut command, dir.join("roller.log"))
}

/// Waits until the roller's latest report ends with `state`.
async fn reports(plane: &ControlPlane, state: &str) {
    wait_until(state, || async {
        let log = fs::read_to_string(plane.dir.path().join("roller.log"));
        log.unwrap().trim_end().ends_with(state)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: needs Kubernetes from conda-forge"]
async fn the_roller_stops_no_pod_while_another_is_unready() {
    let plane = ControlPlane::start().await;
    // Without the roller, the StatefulSet has the strategy of chart 0.1.0.
    let install = "helm install pilgrimage CHART --set image=a,roller.enabled=false";
    plane.run(install).ok();
    has_images(&plane, ["a", "a", "a"]).await;
    set_ready(&plane, 2, "True", PAST);

    // Kubernetes' own rolling update would stop the last ready pod here.
    let roller = upgrade(&plane, "b");
    reports(&plane, "not ready: pilgrimage-0 pilgrimage-1").await;
    assert_eq!(images(&plane).await, ["a", "a", "a"]);

    // The only unready pod goes first.
    set_ready(&plane, 1, "True", PAST);
    has_images(&plane, ["b", "a", "a"]).await;
    reports(&plane, "not ready: pilgrimage-0").await;
    set_ready(&plane, 0, "True", FUTURE);
    reports(&plane, "less than minReadySeconds").await;
    assert_eq!(images(&plane).await, ["b", "a", "a"]);
    set_ready(&plane, 0, "True", PAST);
    has_images(&plane, ["b", "a", "b"]).await;

    // A pod with a lower ordinal fails during the roll.
    set_ready(&plane, 0, "False", PAST);
    reports(&plane, "not ready: pilgrimage-0 pilgrimage-2").await;
    set_ready(&plane, 2, "True", PAST);
    reports(&plane, "not ready: pilgrimage-0").await;
    assert_eq!(images(&plane).await, ["b", "a", "b"]);

    set_ready(&plane, 0, "True", PAST);
    has_images(&plane, ["b", "b", "b"]).await;
    let done = plane.dir.path().join("done");
    assert!(!done.exists());
    set_ready(&plane, 1, "True", PAST);
    reports(&plane, "All 3 pods are up to date").await;
    assert!(done.exists());

    // If the next image cannot start a roller, the previous roller stops no node for it.
    plane
        .run("helm upgrade pilgrimage CHART --set image=missing")
        .ok();
    reports(&plane, "another revision of the release").await;
    assert_eq!(images(&plane).await, ["b", "b", "b"]);
    drop(roller);
}
