//! What the chart takes from the platform: zones, user ids, and the operator's own volumes.

use std::fs;

use reqwest::Method;
use serde_json::{Value, json};

use super::control_plane::{ControlPlane, NAMESPACE};
use super::kubelet::{MAX_PODS, pod_name};
use super::release::Release;
use crate::support::api::list;
use crate::support::wait_until;

const ZONE: &str = "topology.kubernetes.io/zone";

/// Stands in for the scheduler.
async fn bind(plane: &ControlPlane, ordinal: u8, machine: &str) {
    let name = pod_name(ordinal);
    wait_until("the pod exists", || async {
        let pods = list(&plane.get("pods").await["items"]);
        pods.iter().any(|pod| pod["metadata"]["name"] == name)
    })
    .await;
    let binding = json!({
        "apiVersion": "v1", "kind": "Binding", "metadata": {"name": name},
        "target": {"kind": "Node", "name": machine},
    });
    fs::write(plane.dir.path().join("binding.json"), binding.to_string()).unwrap();
    // Only this route, which the scheduler uses, copies the zone to the pod.
    let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{name}/binding");
    plane
        .run(&format!("kubectl create --raw {path} -f binding.json"))
        .ok();
}

async fn has_racks(release: &Release, expected: Value) {
    let has_racks = async || {
        let mut racks = Vec::new();
        for ordinal in 0..3 {
            let path = format!("/v1/nodes/{}", pod_name(ordinal));
            racks.push(release.get(&path).await["rack"].clone());
        }
        racks == list(&expected)
    };
    let what = format!("the racks are {expected}");
    release.run_until(MAX_PODS, &what, has_racks).await;
    release.has_size(3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: needs Kubernetes from conda-forge"]
async fn pods_get_their_zone_as_their_rack_and_the_operators_volumes_and_variables() {
    let release = Release::install().await;
    let plane = &release.plane;
    for (name, labels) in [
        ("in-a", json!({ZONE: "a"})),
        ("in-b", json!({ZONE: "b"})),
        ("in-c", json!({ZONE: "c"})),
        ("nowhere", json!({})),
    ] {
        let metadata = json!({"name": name, "labels": labels});
        plane.create(&json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata}));
    }
    for (ordinal, machine) in (0..).zip(["nowhere", "in-b", "in-c"]) {
        bind(plane, ordinal, machine).await;
    }
    has_racks(&release, json!([null, "b", "c"])).await;
    let account = format!("system:serviceaccount:{NAMESPACE}:pilgrimage");
    let may = |verb: &str| plane.run(&format!("kubectl auth can-i {verb} nodes --as {account}"));
    assert_eq!(may("get").out.trim_ascii(), b"no");

    plane
        .run("kubectl create secret generic clients --from-file tls/ca.pem")
        .ok();
    let upgrade = "helm upgrade pilgrimage CHART --reuse-values --set rackFrom=nodeLabel \
        --set extraVolumes[0].name=clients,extraVolumes[0].secret.secretName=clients \
        --set extraVolumeMounts[0].name=clients,extraVolumeMounts[0].mountPath=/etc/clients \
        --set extraEnv[0].name=PILGRIMAGE_TLS_CLIENT_CA,extraEnv[0].value=/etc/clients/ca.pem";
    plane.run(upgrade).ok();
    assert_eq!(may("list").out.trim_ascii(), b"no");
    for (ordinal, machine, racks) in [
        (0, "in-a", json!(["a", "b", "c"])),
        (2, "nowhere", json!(["a", "b", null])),
    ] {
        let delete = format!("kubectl delete pod {} --force", pod_name(ordinal));
        plane.run(&delete).ok();
        bind(plane, ordinal, machine).await;
        has_racks(&release, racks).await;
    }
    let metrics = release.request(Method::GET, "/metrics").send().await;
    let metrics = metrics.unwrap().text().await.unwrap();
    assert!(metrics.contains(r#"setting="tls_client_ca""#), "{metrics}");
}

/// The user, group and fsGroup of a release's nodes, which must also be those of its roller.
fn ids(plane: &ControlPlane, release: &str) -> Value {
    let [nodes, roller] = [("statefulset", ""), ("deployment", "-roller")].map(|(kind, suffix)| {
        let get = format!("kubectl get {kind} {release}-pilgrimage{suffix} -o json");
        plane.run(&get).json()["spec"]["template"]["spec"]["securityContext"].take()
    });
    assert_eq!(nodes, roller);
    json!([nodes["runAsUser"], nodes["runAsGroup"], nodes["fsGroup"]])
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: needs Kubernetes from conda-forge"]
async fn on_openshift_a_new_release_has_no_user_id_and_an_existing_one_keeps_its_own() {
    let plane = ControlPlane::start().await;
    let (default, assigned) = (json!([10001, 10001, 10001]), json!([null, null, null]));
    plane.run("helm install old CHART --set image=a").ok();
    assert_eq!(ids(&plane, "old"), default);

    // The chart recognises OpenShift by this API group.
    let group = "security.openshift.io";
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    plane.create(&json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("securitycontextconstraints.{group}")},
        "spec": {
            "group": group, "scope": "Cluster",
            "names": {"plural": "securitycontextconstraints", "kind": "SecurityContextConstraints"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        },
    }));
    let is_served = || async { plane.run("kubectl api-versions").text().contains(group) };
    wait_until("the API group is served", is_served).await;

    let chosen = json!([1_000_680_000, 1_000_680_000, 1_000_680_000]);
    for (command, release, values, expected) in [
        ("install", "new", "image=a", &assigned),
        ("upgrade", "new", "image=b", &assigned),
        ("upgrade", "old", "image=b", &default),
        ("upgrade", "old", "image=b,userId=1000680000", &chosen),
        ("upgrade", "old", "image=b", &chosen),
        ("upgrade", "old", "image=b,userId=assigned", &assigned),
    ] {
        let line = format!("helm {command} {release} CHART --set {values}");
        plane.run(&line).ok();
        assert_eq!(&ids(&plane, release), expected, "{line}");
    }
    wait_until("the restricted standard admits all pods", || async {
        list(&plane.get("pods").await["items"]).len() == 6
    })
    .await;
}
