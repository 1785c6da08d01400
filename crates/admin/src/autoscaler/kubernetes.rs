//! The `kubernetes` provider: changes the scale of the StatefulSet that this node's pod belongs to.

use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::BoxFuture;
use reqwest::header::CONTENT_TYPE;
use reqwest::{RequestBuilder, Url};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{KubernetesOptions, Provider, Resize};
use pilgrimage_core::text_file;
use pilgrimage_core::types::{BrokerId, limits};
use pilgrimage_node::partition::chain;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES: usize = 64 * 1024;
/// How much of the API server's error message is passed on.
const MESSAGE_CHARS: usize = 400;

/// A client of one StatefulSet's `scale` subresource. It needs the verbs `get` and `patch` there.
#[derive(Debug)]
pub(super) struct Kubernetes {
    http: reqwest::Client,
    scale_url: Url,
    statefulset: String,
    token_file: PathBuf,
}

#[derive(Debug, Deserialize)]
struct Scale {
    metadata: ScaleMetadata,
    spec: ScaleSpec,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ScaleMetadata {
    resource_version: String,
}

#[derive(Debug, Deserialize)]
struct ScaleSpec {
    /// The API server omits a zero.
    #[serde(default)]
    replicas: u32,
}

impl Kubernetes {
    /// Reads the pod's environment and service account. Sends nothing: a node starts while the API server is down.
    pub(super) fn new(options: &KubernetesOptions, own: &BrokerId) -> Result<Self, String> {
        let statefulset = statefulset_of(own.as_str())?;
        let mut scale_url = api_server(
            &variable("KUBERNETES_SERVICE_HOST")?,
            &variable("KUBERNETES_SERVICE_PORT")?,
        )?;
        let namespace = read(&options.service_account.join("namespace"))?;
        let is_valid = |c: char| c.is_ascii_alphanumeric() || c == '-';
        if !namespace.chars().all(is_valid) {
            return Err("the service account's file `namespace` is not a namespace's name".into());
        }
        scale_url.set_path(&format!(
            "/apis/apps/v1/namespaces/{namespace}/statefulsets/{statefulset}/scale"
        ));

        let ca_file = options.service_account.join("ca.crt");
        let roots = pilgrimage_tls::roots(read(&ca_file)?.as_bytes());
        if roots.is_empty() {
            return Err(format!("{} has no certificate", ca_file.display()));
        }
        let http = pilgrimage_tls::trust_only(reqwest::Client::builder(), roots)
            .user_agent(concat!("pilgrimage/", env!("CARGO_PKG_VERSION")))
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .timeout(REQUEST_TIMEOUT);
        Ok(Self {
            http: http.build().map_err(|error| chain(&error))?,
            scale_url,
            statefulset: statefulset.to_owned(),
            token_file: options.service_account.join("token"),
        })
    }

    async fn scale(&self) -> Result<Scale, String> {
        self.send(self.http.get(self.scale_url.clone())).await
    }

    async fn send(&self, request: RequestBuilder) -> Result<Scale, String> {
        // The kubelet replaces the token before it expires.
        let token_file = self.token_file.clone();
        let token = tokio::task::spawn_blocking(move || read(&token_file)).await;
        let token = token.map_err(|error| chain(&error))??;

        let failed = |error: reqwest::Error| {
            format!("the request to the API server failed: {}", chain(&error))
        };
        let mut response = request.bearer_auth(token).send().await.map_err(failed)?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            if RESPONSE_BYTES < body.len() + chunk.len() {
                return Err("the API server's response is larger than 64 KiB".into());
            }
            body.extend_from_slice(&chunk);
        }
        let status = response.status();
        if !status.is_success() {
            let refusal: Value = serde_json::from_slice(&body).unwrap_or_default();
            let message = refusal["message"].as_str().unwrap_or("no reason given");
            let message: String = message.chars().take(MESSAGE_CHARS).collect();
            return Err(format!("the API server returned {status}: {message}"));
        }
        serde_json::from_slice(&body)
            .map_err(|error| format!("the API server's response is not a Scale: {error}"))
    }
}

impl Provider for Kubernetes {
    fn name(&self) -> &'static str {
        "kubernetes"
    }

    fn nodes<'a>(&'a self, _: &'a [BrokerId]) -> BoxFuture<'a, Result<Vec<BrokerId>, String>> {
        Box::pin(async move {
            let (name, replicas) = (&self.statefulset, self.scale().await?.spec.replicas);
            if limits::NODES < replicas as usize {
                return Err(format!(
                    "StatefulSet {name} has {replicas} replicas, but a cluster has at most {} nodes",
                    limits::NODES
                ));
            }
            let pods = (0..replicas).map(|ordinal| BrokerId::try_from(format!("{name}-{ordinal}")));
            pods.collect::<Result<_, _>>()
                .map_err(|error| error.to_string())
        })
    }

    fn resize<'a>(&'a self, resize: &'a Resize) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let Scale { metadata, spec } = self.scale().await?;
            let leaving = resize.leaving.as_ref().map(BrokerId::as_str);
            if !needs_patch(&self.statefulset, spec.replicas, resize.count, leaving)? {
                return Ok(());
            }
            // With the version, a change since the check above fails with 409.
            let patch = json!({
                "metadata": {"resourceVersion": metadata.resource_version},
                "spec": {"replicas": resize.count},
            });
            let request = self
                .http
                .patch(self.scale_url.clone())
                .query(&[("fieldManager", "pilgrimage")])
                .header(CONTENT_TYPE, "application/merge-patch+json")
                .body(patch.to_string());
            self.send(request).await.map(drop)
        })
    }
}

/// Whether the StatefulSet has yet to go from `current` to `wanted` replicas. Kubernetes stops the highest
/// ordinals, so this is an error if it would stop any pod but the drained one, `leaving`.
fn needs_patch(
    statefulset: &str,
    current: u32,
    wanted: u32,
    leaving: Option<&str>,
) -> Result<bool, String> {
    let mut stopped = (wanted..current).map(|ordinal| format!("{statefulset}-{ordinal}"));
    match stopped.find(|pod| Some(pod.as_str()) != leaving) {
        Some(pod) => Err(format!(
            "scaling StatefulSet {statefulset} from {current} to {wanted} would stop {pod}, which is not drained"
        )),
        None if leaving.is_some() => Ok(wanted < current),
        None => Ok(current < wanted),
    }
}

/// The StatefulSet of a pod named `STATEFULSET-ORDINAL`.
fn statefulset_of(pod: &str) -> Result<&str, String> {
    match pod.rsplit_once('-') {
        Some((name, ordinal)) if !name.is_empty() && ordinal.parse::<u32>().is_ok() => Ok(name),
        _ => Err(format!(
            "the node's id must be its pod's name, such as pilgrimage-0, and is {pod}"
        )),
    }
}

fn api_server(host: &str, port: &str) -> Result<Url, String> {
    let address = match host.parse::<Ipv6Addr>() {
        Ok(_) => format!("[{host}]:{port}"),
        Err(_) => format!("{host}:{port}"),
    };
    let url = Url::parse(&format!("https://{address}")).ok();
    url.filter(|url| url.path() == "/" && url.username().is_empty())
        .ok_or_else(|| {
            format!("KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT give {address}, which is not an address")
        })
}

fn variable(name: &str) -> Result<String, String> {
    let value = std::env::var(name).ok().filter(|value| !value.is_empty());
    value.ok_or_else(|| format!("{name} is not set: the node does not run in a Kubernetes pod"))
}

/// The trimmed text of a service account's file. Blocking.
fn read(path: &Path) -> Result<String, String> {
    let text = text_file::read(path)
        .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    match text.trim() {
        "" => Err(format!("{} is empty", path.display())),
        text => Ok(text.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_drained_pod_is_ever_stopped() {
        let patch = |current, wanted, leaving| needs_patch("log", current, wanted, leaving);
        assert_eq!(patch(3, 5, None), Ok(true));
        assert_eq!(patch(5, 5, None), Ok(false));
        assert_eq!(patch(11, 10, Some("log-10")), Ok(true));
        assert_eq!(patch(10, 10, Some("log-10")), Ok(false));
        // An operator has scaled in further meanwhile.
        assert_eq!(patch(3, 4, Some("log-4")), Ok(false));
        for (current, wanted, leaving, undrained) in [
            (6, 4, Some("log-4"), "log-5"),
            (5, 4, Some("log-2"), "log-4"),
            (5, 4, None, "log-4"),
        ] {
            let error = patch(current, wanted, leaving).unwrap_err();
            assert!(error.contains(&format!("stop {undrained},")), "{error}");
        }
    }

    #[test]
    fn the_statefulset_is_the_pods_name_without_its_ordinal() {
        assert_eq!(statefulset_of("eu-1-log-12"), Ok("eu-1-log"));
        for id in ["broker1", "log-", "log-a", "-0"] {
            assert!(statefulset_of(id).is_err(), "{id}");
        }
    }

    #[test]
    fn the_api_server_may_have_an_ipv6_address() {
        let url = |host, port| api_server(host, port).map(String::from);
        assert_eq!(url("10.96.0.1", "443").unwrap(), "https://10.96.0.1/");
        assert_eq!(url("fd00::1", "6443").unwrap(), "https://[fd00::1]:6443/");
        assert!(url("https://10.96.0.1", "443").is_err());
        assert!(url("10.96.0.1", "https").is_err());
    }
}
