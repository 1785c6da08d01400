//! A real Kubernetes control plane on loopback: etcd, kube-apiserver and the StatefulSet and disruption controllers.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use reqwest::{Certificate, Method, RequestBuilder};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::ROOT;
use crate::support::shell::{self, Ran};
use crate::support::{own_port, wait_until};

pub const NAMESPACE: &str = "logs";
const ADMIN_TOKEN: &str = "token-of-the-test";

/// A process that is killed when dropped. A failing test prints the end of its log.
pub struct Process {
    pub child: Child,
    log: PathBuf,
}

impl Process {
    pub fn spawn(command: &mut Command, log: PathBuf) -> Self {
        let file = fs::File::create(&log).unwrap();
        command.stdin(Stdio::null());
        command.stdout(file.try_clone().unwrap()).stderr(file);
        let child = command.spawn().unwrap();
        Self { child, log }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            let log = fs::read_to_string(&self.log).unwrap_or_default();
            let lines: Vec<_> = log.lines().collect();
            let end = lines[lines.len().saturating_sub(30)..].join("\n");
            println!("== {}\n{end}", self.log.display());
        }
    }
}

pub struct ControlPlane {
    processes: Vec<Process>,
    tools: PathBuf,
    http: reqwest::Client,
    pub port: u16,
    /// The CA of the API server's certificate, in PEM.
    pub ca: String,
    pub dir: TempDir,
}

pub fn packaging(path: &str) -> PathBuf {
    Path::new(ROOT).join("packaging").join(path)
}

fn tools() -> PathBuf {
    if let Some(dir) = std::env::var_os("PILGRIMAGE_KUBERNETES_TOOLS") {
        return dir.into();
    }
    let output = Command::new(packaging("helm/install-test-tools")).output();
    Ran::new(&["install-test-tools"], output.unwrap())
        .text()
        .into()
}

/// A client that trusts only this CA.
pub fn trusting(ca: &str) -> reqwest::ClientBuilder {
    let roots = Certificate::from_pem_bundle(ca.as_bytes()).unwrap();
    let builder = reqwest::Client::builder().no_proxy();
    roots
        .into_iter()
        .fold(builder, reqwest::ClientBuilder::add_root_certificate)
}

impl ControlPlane {
    /// Starts it with a namespace that admits only pods of the restricted security standard.
    pub async fn start() -> Self {
        let (dir, port) = (tempfile::tempdir().unwrap(), own_port());
        let write = |name: &str, text: String| fs::write(dir.path().join(name), text).unwrap();
        shell::run(dir.path(), &["tls", "init"]).ok();
        let signer = rcgen::KeyPair::generate().unwrap();
        write("signer.key", signer.serialize_pem());
        write("signer.pub", signer.public_key_pem());
        write("tokens", format!("{ADMIN_TOKEN},test,1,system:masters\n"));
        let server = format!("https://127.0.0.1:{port}");
        let kubeconfig = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": server, "certificate-authority": "tls/ca.pem"}}],
            "users": [{"name": "test", "user": {"token": ADMIN_TOKEN}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE}}],
        });
        write("kubeconfig", kubeconfig.to_string());
        let ca = fs::read_to_string(dir.path().join("tls/ca.pem")).unwrap();
        let mut plane = Self {
            processes: Vec::new(),
            tools: tools(),
            http: trusting(&ca).build().unwrap(),
            port,
            ca,
            dir,
        };

        let [etcd, peer] = [(); 2].map(|()| format!("http://127.0.0.1:{}", own_port()));
        plane.spawn(&format!(
            "etcd --data-dir etcd --listen-client-urls {etcd} --advertise-client-urls {etcd} \
             --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} --initial-cluster default={peer}"
        ));
        plane.spawn(&format!(
            "kube-apiserver --etcd-servers {etcd} --bind-address 127.0.0.1 --advertise-address 127.0.0.1 \
             --secure-port {port} --tls-cert-file tls/server.pem --tls-private-key-file tls/server-key.pem \
             --endpoint-reconciler-type none --token-auth-file tokens --authorization-mode RBAC \
             --service-account-issuer {server} --service-account-key-file signer.pub \
             --service-account-signing-key-file signer.key --feature-gates PodTopologyLabelsAdmission=true"
        ));
        wait_until("the API server is ready", || async {
            let response = plane.request(Method::GET, "/readyz").send().await;
            response.is_ok_and(|response| response.status().is_success())
        })
        .await;
        plane.spawn(
            "kube-controller-manager --kubeconfig kubeconfig --secure-port 0 --leader-elect=false \
             --controllers statefulset,disruption",
        );
        plane
            .run(&format!("kubectl create namespace {NAMESPACE}"))
            .ok();
        let restricted = "pod-security.kubernetes.io/enforce=restricted";
        plane
            .run(&format!("kubectl label namespace {NAMESPACE} {restricted}"))
            .ok();
        plane
    }

    /// A command that sees no kubeconfig, proxy or home directory but this test's. `CHART` is the chart's path.
    fn command(&self, line: &str) -> Command {
        let mut words = line.split_whitespace();
        let mut command = Command::new(self.tools.join(words.next().unwrap()));
        for word in words {
            match word {
                "CHART" => command.arg(packaging("helm/pilgrimage")),
                word => command.arg(word),
            };
        }
        let dir = self.dir.path();
        command.current_dir(dir).env_clear().env("HOME", dir);
        command.env("KUBECONFIG", dir.join("kubeconfig"));
        command
    }

    fn spawn(&mut self, line: &str) {
        let (program, _) = line.split_once(' ').unwrap();
        let log = self.dir.path().join(format!("{program}.log"));
        let process = Process::spawn(&mut self.command(line), log);
        self.processes.push(process);
    }

    /// Runs `kubectl` or `helm` to its end.
    pub fn run(&self, line: &str) -> Ran {
        Ran::new(&[line], self.command(line).output().unwrap())
    }

    pub fn create(&self, object: &Value) {
        fs::write(self.dir.path().join("object.json"), object.to_string()).unwrap();
        self.run("kubectl create -f object.json").ok();
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let url = format!("https://127.0.0.1:{}{path}", self.port);
        self.http.request(method, url).bearer_auth(ADMIN_TOKEN)
    }

    /// Reads core objects of the namespace, such as `pods` or `secrets/NAME`.
    pub async fn get(&self, path: &str) -> Value {
        let path = format!("/api/v1/namespaces/{NAMESPACE}/{path}");
        let response = self.request(Method::GET, &path).send().await.unwrap();
        response.error_for_status().unwrap().json().await.unwrap()
    }
}
