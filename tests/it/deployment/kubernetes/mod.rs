//! The Helm chart and the `kubernetes` provider, against a real API server and with a real node for each pod.

mod control_plane;
mod kubelet;
mod platforms;
mod release;
mod roller;
mod values;

use std::cell::Cell;
use std::fs;

use reqwest::Method;
use serde_json::{Value, json};

use self::control_plane::{ControlPlane, NAMESPACE};
use self::kubelet::{MAX_PODS, claim_dir, pod_name, secret};
use self::release::Release;
use crate::support::shell::{self, Ran};
use crate::support::wait_until;

#[test]
fn a_node_outside_a_pod_says_what_the_provider_lacks() {
    let dir = tempfile::tempdir().unwrap();
    let start = |id: &str, host: &str| {
        let line = format!(
            "start --listen 127.0.0.1:0 --id {id} --scaler kubernetes --scaler-service-account ."
        );
        let line: Vec<_> = line.split(' ').collect();
        let mut command = shell::command(dir.path());
        command.env("KUBERNETES_SERVICE_HOST", host);
        command.env("KUBERNETES_SERVICE_PORT", "0");
        let ran = Ran::new(&line, command.args(&line).output().unwrap());
        assert_ne!(ran.code, Some(0));
        ran.err
    };
    let says = |error: String, cause: &str| assert!(error.contains(cause), "{error}");
    says(start("log-0", ""), "KUBERNETES_SERVICE_HOST is not set");
    says(start("log-0", "127.0.0.1"), "cannot read ./namespace");
    fs::write(dir.path().join("namespace"), "logs\r\n").unwrap();
    fs::write(dir.path().join("ca.crt"), "not PEM").unwrap();
    says(start("log-0", "127.0.0.1"), "ca.crt has no certificate");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: needs Kubernetes from conda-forge"]
async fn the_chart_passes_a_server_side_dry_run_and_its_role_allows_only_its_own_scale() {
    let plane = ControlPlane::start().await;
    plane.run("helm lint --strict CHART --set image=i").ok();
    for values in [
        "masterKey.enabled=true",
        "tls.enabled=false,autoscaler.createRole=false,initialReplicas=5,updateStrategy=OnDelete",
        "tls.existingSecret=t,clusterKey.existingSecret=c,adminPassword.existingSecret=a,\
         masterKey.enabled=true,masterKey.existingSecret=m",
        "storage.className=fast,service.type=LoadBalancer,service.annotations.a=b,podAnnotations.a=b,\
         nodeSelector.disk=ssd,tolerations[0].operator=Exists,imagePullSecrets[0].name=p,settings.partitions=6",
    ] {
        let rendered = plane.run(&format!("helm template eu CHART --set image=i,{values}"));
        fs::write(plane.dir.path().join("chart.yaml"), rendered.ok()).unwrap();
        let dry_run = "--dry-run=server --validate=strict --warnings-as-errors";
        plane
            .run(&format!("kubectl apply {dry_run} -f chart.yaml"))
            .ok();
    }
    for (values, cause) in [
        ("image=", "image is required"),
        ("image=i,initialReplicas=2", "initialReplicas"),
        ("image=i,replicas=5", "replicas"),
        ("image=i,settings.join=a:1", "the chart manages it"),
        ("image=i,masterKey.existingSecret=m", "masterKey.enabled"),
    ] {
        let refused = plane.run(&format!("helm template eu CHART --set {values}"));
        assert!(refused.err.contains(cause), "{values}: {}", refused.err);
    }

    plane.run("helm install eu CHART --set image=i").ok();
    let account = format!("system:serviceaccount:{NAMESPACE}:eu-pilgrimage");
    for (request, answer) in [
        ("get statefulsets/eu-pilgrimage --subresource scale", "yes"),
        (
            "patch statefulsets/eu-pilgrimage --subresource scale",
            "yes",
        ),
        ("patch statefulsets/other --subresource scale", "no"),
        ("patch statefulsets/eu-pilgrimage", "no"),
        ("delete pods", "no"),
        ("get secrets", "no"),
    ] {
        let ran = plane.run(&format!("kubectl auth can-i {request} --as {account}"));
        assert_eq!(ran.out.trim_ascii(), answer.as_bytes(), "{request}");
    }

    // The volumes outlive a release, so a new one must get the same keys.
    let key = secret(&plane, "eu-pilgrimage-cluster").await;
    plane.run("helm uninstall eu").ok();
    plane.run("helm install eu CHART --set image=i").ok();
    assert_eq!(secret(&plane, "eu-pilgrimage-cluster").await, key);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: needs Kubernetes from conda-forge"]
async fn a_chart_that_is_only_rendered_cannot_replace_its_keys() {
    let plane = ControlPlane::start().await;
    let sync = || {
        let only_secrets = "--show-only templates/secrets.yaml";
        let rendered = plane.run(&format!(
            "helm template us CHART --set image=i {only_secrets}"
        ));
        fs::write(plane.dir.path().join("chart.yaml"), rendered.ok()).unwrap();
        plane.run("kubectl apply -f chart.yaml")
    };
    sync().ok();
    let key = secret(&plane, "us-pilgrimage-cluster").await;
    let refused = sync();
    assert!(refused.err.contains("immutable"), "{}", refused.err);
    assert_eq!(secret(&plane, "us-pilgrimage-cluster").await, key);

    // Helm can keep the keys, so they stay editable, also in a namespace that does not exist yet.
    let install = "helm install eu CHART --set image=i --namespace new --create-namespace";
    plane.run(install).ok();
    let get = "kubectl get secret eu-pilgrimage-cluster --namespace new -o json";
    assert_eq!(plane.run(get).json().get("immutable"), None);
}

/// Appends the numbers from 0 on until `is_done`, and returns how many. Retries are idempotent.
async fn produce(release: &Release, is_done: &Cell<bool>) -> u64 {
    let mut count = 0;
    while !is_done.get() {
        wait_until("a record is acknowledged", || async {
            let request = release
                .request(Method::POST, "/v1/topics/orders/publish")
                .query(&[("key", count)])
                .header("idempotency-key", format!("record-{count}"))
                .json(&count);
            let response = request.send().await;
            response.is_ok_and(|response| response.status().is_success())
        })
        .await;
        count += 1;
    }
    count
}

/// Every number in the topic, sorted.
async fn stored(release: &Release) -> Vec<u64> {
    let mut numbers = Vec::new();
    for partition in 0..10 {
        let mut offset = 0;
        loop {
            let path = format!("/v1/topics/orders/partitions/{partition}/records?from={offset}");
            let page = release.get(&path).await;
            let records = page["records"].as_array().unwrap();
            let Some(last) = records.last() else { break };
            offset = last["offset"].as_u64().unwrap() + 1;
            numbers.extend(records.iter().map(|one| one["value"].as_u64().unwrap()));
        }
    }
    numbers.sort_unstable();
    numbers
}

async fn leads_partitions(release: &Release, ordinal: u8) {
    let path = format!("/v1/nodes/{}", pod_name(ordinal));
    let leads = async || release.get(&path).await["leads"].as_u64() > Some(0);
    let what = format!("pod {ordinal} leads partitions");
    release.run_until(MAX_PODS, &what, leads).await;
}

/// Two of three pods are alive, so that no liveness probe restarts them, but found no cluster.
async fn found_cluster() -> Release {
    let release = Release::install().await;
    let are_alive = async || {
        release.kubelet.lock().await.running().len() == 2
            && release.passes(0, "livenessProbe").await
            && release.passes(1, "livenessProbe").await
    };
    release.run_until(2, "two pods are alive", are_alive).await;
    assert!(!release.passes(0, "readinessProbe").await);
    release.has_size(3).await;
    release
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: needs Kubernetes from conda-forge"]
async fn the_statefulset_grows_with_load_shrinks_again_and_takes_removed_ordinals_back() {
    let release = found_cluster().await;
    let is_done = Cell::new(false);
    let grow = async {
        // On a busy machine the load drops at times, which must not remove a node yet.
        let target = json!({"bytes_in_per_second": 100});
        release.set_policy(3..=5, target, "1h").await;
        release.has_size(5).await;
        leads_partitions(&release, 3).await;
        leads_partitions(&release, 4).await;

        let upgrade = format!("helm upgrade {}", release.arguments);
        release.plane.run(&upgrade).ok();
        assert_eq!(release.replicas(), 5);

        // The same load is now far below the target.
        let target = json!({"bytes_in_per_second": 1_000_000_000});
        release.set_policy(3..=5, target, "2s").await;
        let has_four = async || release.kubelet.lock().await.running().len() < 5;
        release
            .run_until(MAX_PODS, "a pod has stopped", has_four)
            .await;
        release.has_size(3).await;

        // One ordinal returns with the volume that it had, and one with an empty volume.
        let volume = |ordinal| claim_dir(&release.plane, &format!("data-{}", pod_name(ordinal)));
        assert!(volume(3).join("node/metadata.db").exists());
        fs::remove_dir_all(volume(4)).unwrap();
        release.set_policy(5..=5, json!({}), "2s").await;
        release.has_size(5).await;
        leads_partitions(&release, 3).await;
        leads_partitions(&release, 4).await;
        is_done.set(true);
    };
    let (count, ()) = tokio::join!(produce(&release, &is_done), grow);
    println!("{count} records");
    assert_eq!(stored(&release).await, Vec::from_iter(0..count));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: needs Kubernetes from conda-forge"]
async fn a_missing_role_is_reported_in_the_health_and_scaling_resumes_once_it_is_back() {
    let release = found_cluster().await;
    let delete = "kubectl delete rolebinding pilgrimage-autoscaler";
    release.plane.run(delete).ok();
    release.set_policy(4..=4, json!({}), "2s").await;
    let is_reported = async || {
        let findings: Value = release.get("/v1/cluster").await["findings"].take();
        findings.to_string().contains("403 Forbidden")
    };
    let what = "the health names the refusal";
    release.run_until(MAX_PODS, what, is_reported).await;
    assert_eq!(release.replicas(), 3);

    let upgrade = format!("helm upgrade {}", release.arguments);
    release.plane.run(&upgrade).ok();
    release.has_size(4).await;
}
