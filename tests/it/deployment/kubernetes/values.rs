//! What the chart renders for its values, and which values it refuses.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use super::control_plane::{ControlPlane, packaging};
use crate::support::shell::{self, Ran};

#[test]
fn the_chart_lists_exactly_the_settings_of_the_binary() {
    let dir = tempfile::tempdir().unwrap();
    let help = shell::run(dir.path(), &["start", "--help"]);
    let mut settings: BTreeSet<String> = help
        .text()
        .split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .filter_map(|word| word.strip_prefix("PILGRIMAGE_"))
        .filter(|name| !name.is_empty())
        .map(str::to_lowercase)
        .collect();
    // These have no flag. Commands that are run in a pod read them.
    settings.extend(["config_dir", "state_dir", "token"].map(String::from));
    // These are for a single node, and the chart's nodes join each other.
    settings.retain(|name| name != "apply" && name != "secrets_out");

    let schema = fs::read(packaging("helm/pilgrimage/values.schema.json")).unwrap();
    let schema: Value = serde_json::from_slice(&schema).unwrap();
    let listed = schema["properties"]["settings"]["properties"].as_object();
    let listed: BTreeSet<String> = listed.unwrap().keys().cloned().collect();
    let differing: Vec<_> = listed.symmetric_difference(&settings).collect();
    assert!(
        differing.is_empty(),
        "values.schema.json and `pilgrimage start --help` differ in {differing:?}"
    );
}

/// The object of this kind as the API server would store it, or null if the chart has none.
fn render(plane: &ControlPlane, values: &str, kind: &str) -> Value {
    let rendered = plane.run(&format!("helm template eu CHART --set image=i,{values}"));
    fs::write(plane.dir.path().join("chart.yaml"), rendered.ok()).unwrap();
    let dry_run = "--dry-run=server --validate=strict --warnings-as-errors";
    let apply = format!("kubectl apply {dry_run} -f chart.yaml -o json");
    let list = plane.run(&apply).json();
    let mut objects = list["items"].as_array().unwrap().iter();
    let found = objects.find(|object| object["kind"] == kind);
    found.cloned().unwrap_or_default()
}

fn named<'a>(list: &'a Value, name: &str) -> &'a Value {
    let mut items = list.as_array().unwrap().iter();
    items.find(|item| item["name"] == name).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: needs Kubernetes from conda-forge"]
async fn the_chart_names_a_misspelt_value_at_any_level() {
    let plane = ControlPlane::start().await;
    for (value, name) in [
        ("settings.partitons=3", "partitons"),
        ("networkPolicy.enabeld=true", "enabeld"),
        ("networkPolicy.httpFrom[0].ipBlock.cdir=a", "cdir"),
        ("extraCa.configMap=a", "configMap"),
        ("objectStore.bucket=a", "bucket"),
        ("objectStore.url=file:///a", "url"),
        ("objectStore.restore=true", "objectStore.url"),
        ("roller.enabeld=true", "enabeld"),
        ("resources.limit.cpu=1", "limit"),
        ("resources.limits.memroy=1Gi", "memroy"),
        ("tolerations[0].efect=NoSchedule", "efect"),
        ("imagePullSecrets[0].nmae=a", "nmae"),
        ("affinity.podAffinity.required=a", "required"),
        ("rackFrom=zone", "rackFrom"),
        ("rackFrom=nodeLabel,settings.rack=a", "settings.rack"),
        ("userId=0", "userId"),
        ("topologySpreadConstraints[0].maxSkwe=1", "maxSkwe"),
        ("extraEnv[0].name=A,extraEnv[0].vaule=a", "vaule"),
        ("extraEnv[0].name=PILGRIMAGE_JOIN", "the chart manages it"),
        ("extraEnv[0].name=PILGRIMAGE_RACK", "the chart manages it"),
        (
            "extraVolumes[0].name=data,extraVolumes[0].secret.secretName=a",
            "another volume has it",
        ),
        (
            "extraVolumeMounts[0].name=a,extraVolumeMounts[0].mountPath=/a",
            "extraVolumes lacks",
        ),
        (
            "extraVolumeMounts[0].name=tmp,extraVolumeMounts[0].mountPath=/data/",
            "mounted there",
        ),
        ("kafka.enabeld=true", "enabeld"),
        ("kafka.enabled=true,kafka.port=8080", "must differ"),
        ("kafka.enabled=true,kafka.advertise=a:9092", "$(POD_NAME)"),
        ("kafka.advertise=$(POD_NAME):9092", "kafka.enabled"),
        ("settings.kafka_listen=9092", "kafka.enabled"),
        (
            "networkPolicy.enabled=true,networkPolicy.kafkaFrom[0].ipBlock.cidr=10.0.0.0/8",
            "kafka.enabled",
        ),
        (
            "extraCa.existingSecret=a,extraCa.existingConfigMap=a",
            "not both",
        ),
        (
            "networkPolicy.httpFrom[0].ipBlock.cidr=10.0.0.0/8",
            "networkPolicy.enabled",
        ),
    ] {
        let refused = plane.run(&format!("helm template eu CHART --set image=i,{value}"));
        assert_ne!(refused.code, Some(0), "{value}");
        assert!(refused.err.contains(name), "{value}: {}", refused.err);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: needs Kubernetes from conda-forge"]
async fn the_object_store_gets_its_credentials_from_a_secret_or_the_service_account() {
    let plane = ControlPlane::start().await;
    let pod =
        |values: &str| render(&plane, values, "StatefulSet")["spec"]["template"]["spec"].take();
    let with_keys = pod(
        "objectStore.url=s3://b/p,objectStore.restore=true,objectStore.existingSecret=keys,\
         objectStore.endpoint=http://127.0.0.1:1,objectStore.allowHttp=true,objectStore.region=r",
    );
    let env = &with_keys["containers"][0]["env"];
    for (name, value) in [
        ("PILGRIMAGE_OBJECT_STORE", "s3://b/p"),
        ("PILGRIMAGE_RESTORE", "true"),
        ("AWS_ENDPOINT_URL", "http://127.0.0.1:1"),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_REGION", "r"),
        ("PILGRIMAGE_SHUTDOWN_TIMEOUT", "290s"),
        ("PILGRIMAGE_MEMORY_LIMIT", "1GiB"),
    ] {
        assert_eq!(named(env, name)["value"], value);
    }
    for key in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"] {
        let source = &named(env, key)["valueFrom"]["secretKeyRef"];
        assert_eq!(source, &json!({"name": "keys", "key": key}));
    }
    assert_eq!(with_keys["terminationGracePeriodSeconds"], 300);

    let with_role = "objectStore.url=s3://b,serviceAccount.annotations.role=r,roller.enabled=false";
    let account = render(&plane, with_role, "ServiceAccount");
    assert_eq!(account["metadata"]["annotations"]["role"], "r");
    assert!(!pod(with_role).to_string().contains("AWS_"));
    // `helm upgrade --reuse-values` from an older chart has neither.
    let without = pod("objectStore=null,serviceAccount=null");
    assert!(!without.to_string().contains("OBJECT_STORE"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: needs Kubernetes from conda-forge"]
async fn the_roller_runs_unless_the_values_rule_it_out() {
    let plane = ControlPlane::start().await;
    for (values, strategy, has_roller) in [
        // `helm upgrade --reuse-values` from chart 0.1.0 has none of these.
        (
            "roller=null,extraCa=null,networkPolicy=null,kafka=null,rackFrom=null,userId=null,extraEnv=null,\
             extraVolumes=null,extraVolumeMounts=null,topologySpreadConstraints=null",
            "OnDelete",
            true,
        ),
        ("updateStrategy=OnDelete", "OnDelete", false),
        ("roller.enabled=false", "RollingUpdate", false),
        ("autoscaler.createRole=false", "RollingUpdate", false),
        (
            "autoscaler.createRole=false,roller.enabled=true",
            "OnDelete",
            true,
        ),
    ] {
        let set = render(&plane, values, "StatefulSet");
        assert_eq!(set["spec"]["updateStrategy"]["type"], strategy, "{values}");
        let roller = render(&plane, values, "Deployment");
        assert_eq!(roller.is_object(), has_roller, "{values}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: needs Kubernetes from conda-forge"]
async fn the_chart_renders_ipv6_addresses_an_extra_ca_and_a_network_policy() {
    let plane = ControlPlane::start().await;
    let values = "extraCa.existingConfigMap=corp,extraCa.key=root.pem,networkPolicy.enabled=true";
    let set = render(&plane, values, "StatefulSet");
    let pod = &set["spec"]["template"]["spec"];
    let container = &pod["containers"][0];

    let script = container["command"][2].as_str().unwrap();
    let print = "echo $PILGRIMAGE_LISTEN $PILGRIMAGE_PEER_LISTEN";
    let script = script.replace("install -m", ": install -m");
    let script = script.replace("exec pilgrimage start", print);
    for (address, listens) in [
        ("10.0.0.7", "0.0.0.0:8080 0.0.0.0:9080"),
        ("fd00::7", "[::]:8080 [::]:9080"),
    ] {
        let mut command = Command::new("/bin/sh");
        command.args(["-efc", script.as_str()]).env_clear();
        command.env("POD_NAME", "eu-0").env("POD_IP", address);
        for name in ["PILGRIMAGE_LISTEN", "PILGRIMAGE_PEER_LISTEN"] {
            let value = named(&container["env"], name)["value"].as_str();
            command.env(name, value.unwrap());
        }
        assert_eq!(Ran::new(&["sh"], command.output().unwrap()).text(), listens);
    }

    let volume = &named(&pod["volumes"], "ca")["configMap"];
    assert_eq!(volume["name"], "corp");
    assert_eq!(volume["items"][0]["key"], "root.pem");
    let dir = named(&container["volumeMounts"], "ca")["mountPath"].as_str();
    let file = volume["items"][0]["path"].as_str();
    let path = format!("{}/{}", dir.unwrap(), file.unwrap());
    assert_eq!(named(&container["env"], "SSL_CERT_FILE")["value"], path);

    let policy = render(&plane, values, "NetworkPolicy");
    let nodes = &set["spec"]["selector"];
    let [http, peer, gossip] = [("TCP", 8080), ("TCP", 9080), ("UDP", 9080)]
        .map(|(protocol, port)| json!({"protocol": protocol, "port": port}));
    let ingress = json!([
        {"from": [{"podSelector": nodes}], "ports": [peer, gossip, http]},
        {"ports": [http]},
    ]);
    assert_eq!(&policy["spec"]["podSelector"], nodes);
    assert_eq!(policy["spec"]["ingress"], ingress);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak: needs Kubernetes from conda-forge"]
async fn the_chart_gives_each_pod_a_kafka_address_and_opens_its_port() {
    let plane = ControlPlane::start().await;
    let inside = "$(POD_NAME).eu-pilgrimage-nodes.logs.svc.cluster.local:9092";
    let outside = "$(POD_NAME).example.com:443";
    for (values, address) in [
        // `helm upgrade --reuse-values` from chart 0.2.0 has no port.
        ("kafka.port=null".to_owned(), inside),
        (format!("kafka.advertise={outside}"), outside),
    ] {
        let values = format!("kafka.enabled=true,{values}");
        let set = render(&plane, &values, "StatefulSet");
        let container = &set["spec"]["template"]["spec"]["containers"][0];
        let variable = |name| &named(&container["env"], name)["value"];
        assert_eq!(variable("PILGRIMAGE_KAFKA_LISTEN"), "0.0.0.0:9092");
        assert_eq!(variable("PILGRIMAGE_KAFKA_ADVERTISE"), address);
        assert_eq!(named(&container["ports"], "kafka")["containerPort"], 9092);
        let script = container["command"][2].as_str().unwrap();
        assert!(script.contains(r#"PILGRIMAGE_KAFKA_LISTEN="[::]:9092""#));
    }
    let values =
        format!("kafka.enabled=true,networkPolicy.enabled=true,kafka.externalAdvertise={outside}");
    let set = render(&plane, &values, "StatefulSet");
    let container = &set["spec"]["template"]["spec"]["containers"][0];
    let variable = |name| &named(&container["env"], name)["value"];
    assert_eq!(
        variable("PILGRIMAGE_KAFKA_LISTEN"),
        "0.0.0.0:9092,external=0.0.0.0:9094"
    );
    assert_eq!(
        variable("PILGRIMAGE_KAFKA_ADVERTISE"),
        &format!("{inside},external={outside}")
    );
    assert_eq!(
        named(&container["ports"], "kafka-external")["containerPort"],
        9094
    );
    assert_eq!(
        render(&plane, &values, "NetworkPolicy")["spec"]["ingress"][2]["ports"][1]["port"],
        9094
    );

    let service = render(&plane, "kafka.enabled=true,kafka.port=9192", "Service");
    assert_eq!(
        named(&service["spec"]["ports"], "kafka"),
        &json!({"name": "kafka", "port": 9192, "protocol": "TCP", "targetPort": "kafka"})
    );

    let http = "kafka.enabled=true,networkPolicy.enabled=true,networkPolicy.httpFrom[0].ipBlock.cidr=10.0.0.0/8";
    let both = format!("{http},networkPolicy.kafkaFrom[0].ipBlock.cidr=10.1.0.0/16");
    for (values, cidr) in [(http, "10.0.0.0/8"), (both.as_str(), "10.1.0.0/16")] {
        assert_eq!(
            render(&plane, values, "NetworkPolicy")["spec"]["ingress"][2],
            json!({"from": [{"ipBlock": {"cidr": cidr}}], "ports": [{"protocol": "TCP", "port": 9092}]})
        );
    }
}
