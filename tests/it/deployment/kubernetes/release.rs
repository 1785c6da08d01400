//! The chart, installed: its pods run, and requests reach them with the chart's own CA and admin password.

use std::ops::RangeInclusive;
use std::time::Duration;

use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::control_plane::{ControlPlane, NAMESPACE, trusting};
use super::kubelet::{Kubelet, MAX_PODS, pod_address, pod_host, pod_name, secret};
use crate::support::{own_port, wait_until};

pub struct Release {
    // Dropped before the directory of the control plane.
    pub kubelet: Mutex<Kubelet>,
    pub plane: ControlPlane,
    /// The arguments of `helm install` and `helm upgrade`.
    pub arguments: String,
    http: reqwest::Client,
    port: u16,
    kafka_port: u16,
    password: String,
}

impl Release {
    /// Starts no pod yet.
    pub async fn install() -> Self {
        let plane = ControlPlane::start().await;
        let (port, peer, kafka_port) = (own_port(), own_port(), own_port());
        let arguments = format!(
            "pilgrimage CHART --set image=pilgrimage,masterKey.enabled=true,settings.partitions=10 \
             --set ports.http={port},ports.peer={peer},kafka.enabled=true,kafka.port={kafka_port}"
        );
        plane.run(&format!("helm install {arguments}")).ok();
        let mut http = trusting(&secret(&plane, "pilgrimage-tls").await["ca.crt"])
            .timeout(Duration::from_secs(20))
            .resolve(&service_host(), pod_address(0, port));
        for ordinal in 0..MAX_PODS {
            http = http.resolve(&pod_host(ordinal), pod_address(ordinal, port));
        }
        Self {
            password: secret(&plane, "pilgrimage-admin").await["password"].clone(),
            kubelet: Mutex::default(),
            http: http.build().unwrap(),
            plane,
            arguments,
            port,
            kafka_port,
        }
    }

    /// A request to the client Service, which leads to the first pod.
    pub fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let url = format!("https://{}:{}{path}", service_host(), self.port);
        let request = self.http.request(method, url);
        request.basic_auth("admin", Some(&self.password))
    }

    /// Null unless the request succeeds.
    pub async fn get(&self, path: &str) -> Value {
        match self.request(Method::GET, path).send().await {
            Ok(response) if response.status().is_success() => response.json().await.unwrap(),
            _ => Value::Null,
        }
    }

    /// Whether a pod passes its `livenessProbe` or `readinessProbe`.
    pub async fn passes(&self, ordinal: u8, probe: &str) -> bool {
        let pod = self.plane.get(&format!("pods/{}", pod_name(ordinal))).await;
        let container = &pod["spec"]["containers"][0];
        let get = &container[probe]["httpGet"];
        let mut ports = container["ports"].as_array().unwrap().iter();
        let port = &ports.find(|port| port["name"] == get["port"]).unwrap()["containerPort"];
        let [scheme, path] = ["scheme", "path"].map(|key| get[key].as_str().unwrap());
        let url = format!("{scheme}://{}:{port}{path}", pod_host(ordinal));
        let response = self.http.get(url).send().await;
        response.is_ok_and(|response| response.status().is_success())
    }

    /// Runs the pods with an ordinal below `limit` until `condition` holds.
    pub async fn run_until(&self, limit: u8, what: &str, condition: impl AsyncFn() -> bool) {
        println!("waiting until {what}");
        wait_until(what, || async {
            self.kubelet.lock().await.sync(&self.plane, limit).await;
            condition().await
        })
        .await;
    }

    /// Waits until exactly the first `count` pods run, are ready, and are the nodes of the cluster, each with its Kafka
    /// address.
    pub async fn has_size(&self, count: u8) {
        let names: Vec<_> = (0..count).map(pod_name).collect();
        let has_size = async || {
            let cluster = self.get("/v1/cluster").await;
            let nodes = cluster["nodes"].as_array().into_iter().flatten();
            let mut ids: Vec<_> = nodes.map(|node| node["id"].as_str().unwrap()).collect();
            ids.sort_unstable();
            let running = self.kubelet.lock().await.running();
            let mut holds = ids == names && running.into_iter().eq(0..count);
            for ordinal in 0..count {
                let address = pod_address(ordinal, self.kafka_port).to_string();
                let mut nodes = cluster["nodes"].as_array().into_iter().flatten();
                holds = holds && nodes.any(|node| node["kafka_address"] == address);
                holds = holds && self.passes(ordinal, "readinessProbe").await;
            }
            holds
        };
        self.run_until(MAX_PODS, &format!("there are {count} nodes"), has_size)
            .await;
        assert_eq!(self.replicas(), u64::from(count));
    }

    pub fn replicas(&self) -> u64 {
        let found = self.plane.run("kubectl get statefulset pilgrimage -o json");
        found.json()["spec"]["replicas"].as_u64().unwrap()
    }

    pub async fn set_policy(&self, nodes: RangeInclusive<u32>, target: Value, down_after: &str) {
        let policy = json!({
            "enabled": true, "min_nodes": nodes.start(), "max_nodes": nodes.end(), "target": target,
            "scale_up_after": "1s", "scale_down_after": down_after,
        });
        let request = self.request(Method::PUT, "/v1/autoscaler").json(&policy);
        let response = request.send().await.unwrap();
        assert_eq!(response.status(), 200, "{:?}", response.text().await);
    }
}

fn service_host() -> String {
    format!("pilgrimage.{NAMESPACE}.svc")
}
