//! The export, compared with a model of Kafka's authorizer.

use pilgrimage_core::auth::{KafkaOperation, Operation, Quota, Resource, Rights, Subject};
use pilgrimage_kafka::acls::operation::*;
use pilgrimage_kafka::acls::{ALLOW, CLUSTER, DENY, GROUP, LITERAL, PREFIXED, TOPIC};
use pilgrimage_kafka_wire::messages::AclBinding;

use super::export::{AclExport, UserName, export};

const OPERATIONS: [i8; 8] = [
    READ,
    WRITE,
    CREATE,
    DELETE,
    ALTER,
    DESCRIBE,
    DESCRIBE_CONFIGS,
    ALTER_CONFIGS,
];

/// On a topic. A name that ends in `+` is a prefix.
fn acl(permission_type: i8, principal: &str, operation: i8, name: &str) -> AclBinding {
    AclBinding {
        resource_type: TOPIC,
        resource_name: name.trim_end_matches('+').into(),
        resource_pattern_type: if name.ends_with('+') {
            PREFIXED
        } else {
            LITERAL
        },
        principal: principal.into(),
        host: "*".into(),
        operation,
        permission_type,
    }
}

fn from_host(acl: AclBinding) -> AclBinding {
    let host = "10.0.0.1".into();
    AclBinding { host, ..acl }
}

fn on(resource_type: i8, acl: AclBinding) -> AclBinding {
    AclBinding {
        resource_type,
        ..acl
    }
}

fn rules(file: &AclExport) -> Vec<String> {
    file.acls.iter().map(ToString::to_string).collect()
}

fn omitted(file: &AclExport) -> Vec<&str> {
    file.omitted.iter().map(|it| it.acl.as_str()).collect()
}

/// Whether Kafka lets ada do this from every host, whichever groups she is in.
fn kafka_allows(acls: &[AclBinding], operation: i8, topic: &str) -> bool {
    let mut matching = acls.iter().filter(|it| match it.resource_pattern_type {
        PREFIXED => topic.starts_with(&it.resource_name),
        _ => ["*", topic].contains(&it.resource_name.as_str()),
    });
    let implying: &[i8] = match operation {
        DESCRIBE => &[READ, WRITE, DELETE, ALTER],
        DESCRIBE_CONFIGS => &[ALTER_CONFIGS],
        _ => &[],
    };
    let names = |it: &AclBinding| [ALL, operation].contains(&it.operation);
    !matching
        .clone()
        .any(|it| it.permission_type == DENY && names(it))
        && matching.any(|it| {
            it.permission_type == ALLOW
                && it.host == "*"
                && (names(it) || implying.contains(&it.operation))
        })
}

fn we_allow(rights: &Rights, operation: i8, topic: &str) -> bool {
    let ada = Subject {
        name: "ada".into(),
        roles: Vec::new(),
        limits: Quota::default(),
    };
    let topic = Resource::Topic(topic.parse().unwrap());
    let whole = |operation| rights.allows(&ada, operation, &topic);
    let part =
        |operation, part| whole(operation) || rights.allows_part(&ada, (operation, part), &topic);
    match operation {
        READ => whole(Operation::Read),
        WRITE => whole(Operation::Write),
        CREATE => whole(Operation::Create),
        // `alter` trims a topic.
        DELETE => whole(Operation::Delete) || whole(Operation::Alter),
        DESCRIBE => whole(Operation::Describe),
        ALTER => part(Operation::Alter, KafkaOperation::Alter),
        ALTER_CONFIGS => part(Operation::Alter, KafkaOperation::AlterConfigs),
        _ => part(Operation::Describe, KafkaOperation::DescribeConfigs),
    }
}

#[test]
fn no_pair_of_acls_grants_more_than_at_kafka_and_less_only_with_a_reason() {
    let mut all = Vec::new();
    for name in ["ab", "a+", "*", "a*"] {
        for operation in OPERATIONS.into_iter().chain([ALL]) {
            for permission in [ALLOW, DENY] {
                let own = acl(permission, "User:ada", operation, name);
                all.extend([from_host(own.clone()), own]);
            }
            all.extend(["User:*", "Group:team"].map(|it| acl(DENY, it, operation, name)));
        }
    }
    let allows = all
        .iter()
        .filter(|it| it.permission_type == ALLOW && it.host == "*");
    for pair in allows.flat_map(|a| all.iter().map(|b| [a.clone(), b.clone()])) {
        let (file, mut rights) = (export(&pair, &[]).unwrap(), Rights::default());
        for rule in &file.acls {
            assert_eq!(rule.clone().normalized().unwrap(), *rule);
            rights.add(rule);
        }
        for (topic, operation) in ["ab", "ac", "b"]
            .into_iter()
            .flat_map(|it| OPERATIONS.map(|op| (it, op)))
        {
            let (here, there) = (
                we_allow(&rights, operation, topic),
                kafka_allows(&pair, operation, topic),
            );
            // The file's note: describing includes the configs. A DENY of them must hold nevertheless.
            let is_noted = operation == DESCRIBE_CONFIGS && {
                let also = acl(ALLOW, "User:ada", operation, "*");
                let is_denied = !kafka_allows(&[&pair[..], &[also]].concat(), operation, topic);
                !is_denied && (kafka_allows(&pair, DESCRIBE, topic) || !here)
            };
            let is_explained = !here && !file.omitted.is_empty();
            assert!(
                here == there || is_noted || is_explained,
                "{operation} {topic} {pair:?}"
            );
        }
    }
}

#[test]
fn a_deny_without_an_equivalent_withholds_only_what_it_limited() {
    let acls = [
        acl(ALLOW, "User:ada", ALL, "shop.+"),
        acl(DENY, "User:ada", ALTER_CONFIGS, "shop.pay"),
        from_host(acl(DENY, "User:*", WRITE, "shop.pay")),
        acl(DENY, "User:ada", READ, "shop.*"),
        acl(ALLOW, "User:bob", WRITE, "logs"),
        on(GROUP, acl(ALLOW, "User:bob", ALL, "shop:+")),
        on(CLUSTER, acl(ALLOW, "User:bob", ALL, "kafka-cluster")),
        on(
            CLUSTER,
            acl(DENY, "User:bob", DESCRIBE_CONFIGS, "kafka-cluster"),
        ),
    ];
    let file = export(&acls, &[]).unwrap();
    assert_eq!(
        rules(&file),
        [
            "allow ada to describe,read,create,delete topic shop.*",
            "allow ada to alter topic shop.*, only as Kafka's alter",
            "allow bob to write topic logs",
            "allow bob to describe,read,delete group shop_x3A_*",
            "allow bob to write cluster *, only as Kafka's idempotent_write",
        ]
    );
    assert_eq!(
        omitted(&file),
        [
            "ALLOW User:ada ALL on TOPIC prefix shop.",
            "ALLOW User:bob ALL on CLUSTER kafka-cluster",
            "DENY User:* WRITE on TOPIC shop.pay from 10.0.0.1",
            "DENY User:ada ALTER_CONFIGS on TOPIC shop.pay",
            "DENY User:ada READ on TOPIC shop.*",
            "DENY User:bob DESCRIBE_CONFIGS on CLUSTER kafka-cluster",
        ]
    );
}

#[test]
fn a_principal_becomes_a_user_only_under_its_own_name_or_a_chosen_one() {
    let principals = [
        "User:CN=ada,O=shop",
        "User:bob",
        "User:admin",
        "User:ANONYMOUS",
        "User:oidc:eve",
        "User: bob",
        "Role:producer",
    ];
    let mut acls = Vec::from(principals.map(|it| acl(ALLOW, it, READ, "orders")));
    acls.push(acl(DENY, "User:*", READ, "pay"));
    let with = |names: &[&str]| {
        let names: Result<Vec<UserName>, _> = names.iter().map(|it| it.parse()).collect();
        export(&acls, &names?)
    };
    let file = with(&[]).unwrap();
    assert_eq!(
        rules(&file),
        [
            "allow bob to read topic orders",
            "deny bob to read topic pay"
        ]
    );
    assert_eq!(file.omitted_count(), 7);
    let file = with(&["ada=User:CN=ada,O=shop"]).unwrap();
    assert_eq!(Vec::from_iter(file.users.keys()), ["ada", "bob"]);
    assert_eq!(
        rules(&file)[..2],
        [
            "allow ada to read topic orders",
            "deny ada to read topic pay"
        ]
    );
    for (names, words) in [
        (&["bob=User:CN=ada,O=shop"][..], "both"),
        (&["ada=User:CN=ada"], "no ACL"),
        (&["a=User:bob", "b=User:bob"], "twice"),
        (&["role:admin=User:bob"], "only letters"),
        (&["admin=User:bob"], "all rights"),
        (&["all=User:*"], "not one user"),
        (&["CN=ada,O=shop"], "NAME=PRINCIPAL"),
    ] {
        let refusal = with(names).unwrap_err();
        assert!(refusal.contains(words), "{refusal}");
    }
}

#[test]
fn a_topic_that_kafkas_clients_cannot_find_stays_closed_over_http() {
    let acls = [
        acl(ALLOW, "User:ada", ALL, "a+"),
        acl(DENY, "User:ada", DESCRIBE, "ab"),
    ];
    let mut rights = Rights::default();
    for rule in &export(&acls, &[]).unwrap().acls {
        rights.add(rule);
    }
    for operation in [READ, WRITE] {
        assert_eq!(
            ["ab", "ac"].map(|it| we_allow(&rights, operation, it)),
            [false, true]
        );
    }
}
