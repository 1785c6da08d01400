//! What `--prune` leaves alone.

use serde_json::{Value, json};

use super::{Team, assert_says};
use crate::support::caller::{Caller, acl_rule};
use crate::support::shell::Ran;

impl Team {
    pub(super) fn apply_as(&self, caller: &Caller, file: &Value, options: &str) -> Ran {
        self.write("d.json", &file.to_string());
        self.run_as(caller, format!("apply -f d.json {options}").trim_end())
    }

    fn apply(&self, file: &Value, options: &str) -> Ran {
        self.apply_as(&self.0.admin, file, options)
    }

    pub(super) async fn assert_receives(&self, source: &str) {
        let provider = self.0.admin.with_header("x-token", "the-token");
        provider
            .post(&format!("/v1/hooks/{source}"), json!({}))
            .await
            .expect(200);
    }
}

pub(super) fn source(topic: &str) -> Value {
    json!({"topic": topic, "verify": "token", "header": "x-token", "secrets": ["the-token"]})
}

#[tokio::test]
async fn a_scope_bounds_the_removal_of_acls_roles_and_versions() {
    let team = Team::start().await;
    let rules = ["billing-*", "shop*", "shop-old"]
        .map(|it| acl_rule(&format!("shared allow write topic {it}")));
    let [int, long] = ["\"int\"", "\"long\""].map(|it| json!({"schema": it}));
    let before = json!({"users": {"shared": {"roles": ["viewer"]}}, "acls": rules, "schemas": {"s": {"versions": [int, long]}}});
    team.apply(&before, "").ok();
    let after = json!({"users": {"shared": {}}, "schemas": {"s": {"versions": [int]}}});
    let pruned = team.apply(&after, "--prune --scope all:shop-* --allow-loss");
    assert_eq!(
        pruned.text(),
        "delete acl allow shared to write topic shop-old\n1 change applied."
    );
    for left in [
        "topic billing-* allows more",
        "topic shop* allows more",
        "shared has the roles",
        "s has version 2",
    ] {
        assert_says(&pruned.err, left);
    }
    team.run("diff -f d.json --prune --scope all:shop-* --check")
        .ok();
    assert_says(
        team.apply(&after, "--prune --allow-loss").text(),
        "4 changes",
    );
}

#[tokio::test]
async fn hidden_objects_keep_what_they_use_and_stay_hidden() {
    let team = Team::start().await;
    let admin = &team.0.admin;
    let shop = admin.user("shop", &[]).await;
    let subject = json!({"versions": [{"schema": r#"{"type": "fixed", "name": "F", "size": 1}"#}]});
    let referrer = json!({"schema": r#"["F"]"#, "references": [{"name": "F", "subject": "shop.part", "version": 1}]});
    let file = json!({
        "acls": [acl_rule("shop allow all topic shop.*"), acl_rule("shop allow all subject shop.*")],
        "schemas": {"shop.bound": subject, "shop.part": subject, "secret": {"versions": [referrer]}},
        "topics": {"shop.free": {}, "shop.letters": {}, "secret": {"schema": {"value": {"subject": "shop.bound"}}}},
        "queues": {"secret-a": {"topics": ["shop.a"], "dead_letter": "shop.letters"}},
        "subscriptions": {"secret-b": {"topics": ["shop.b"], "start": "latest", "url": team.endpoint()}},
        "schedules": {"secret-c": {"topic": "shop.c", "every": "300d", "record": {"value": 1}}},
        "sources": {"secret-d": source("shop.d")},
    });
    team.apply(&file, "--secrets-out out").ok();
    let pruned = team.apply_as(
        &shop,
        &json!({}),
        "--prune --scope topics --scope schemas --allow-loss",
    );
    assert_eq!(
        pruned.text(),
        "delete topic shop.free\n  (--allow-loss: removes its records)\n1 change applied."
    );
    assert_eq!(
        pruned
            .err
            .matches("an object that you may not describe uses it")
            .count(),
        7
    );

    let ask = async |kind: &str, name: &str| {
        let change = json!({"action": "delete", "object": {"kind": kind, "name": name}});
        shop.post("/v1/dry-run/impact", json!({"changes": [change]}))
            .await
    };
    assert_eq!(
        ask("topic", "shop.a").await.json(),
        json!({"changes": [{"affects_hidden": true}], "leaves_no_admin": false})
    );
    for (kind, name) in [
        ("queue", "secret-a"),
        ("queue", "missing"),
        ("schema", "secret"),
        ("user", "admin"),
    ] {
        ask(kind, name).await.expect(403);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_keeps_the_rights_that_it_needs_with_their_denials() {
    let team = Team::start().await;
    let admin = &team.0.admin;
    let owner = admin.user("owner", &[]).await;
    admin.topic("in", &["x"]).await;
    for rule in [
        "allow write topic *",
        "allow write topic in*",
        "deny write topic invoices",
        "deny read topic t",
        "allow read group git",
    ] {
        admin.acl(&format!("owner {rule}")).await;
    }
    owner.put("/v1/sources/git", source("in")).await.success();
    admin.put("/v1/users/gone", json!({})).await.success();
    let key = admin
        .post("/v1/api-keys", json!({"user": "gone", "name": "laptop"}))
        .await
        .field("id");
    let expected = format!(
        "delete acl allow owner to write topic *
delete acl deny owner to read topic t
  (widens access)
delete user gone
  (ends API key {key}: laptop)
3 changes"
    );
    let pruned = team.apply(&json!({}), "--prune --scope users --scope acls");
    assert_eq!(pruned.text(), format!("{expected} applied."));
    assert_says(
        &pruned.err,
        "topic in* is not deleted, because source git uses it",
    );
    team.assert_receives("git").await;

    let roles = json!({"users": {"owner": {"roles": ["consumer", "producer"]}}});
    assert_says(team.apply(&roles, "--prune").text(), "3 changes");
    let kept = team.apply(&json!({"users": {"owner": {}}}), "--prune");
    assert_eq!(kept.text(), "No changes.");
    assert_says(&kept.err, "user owner keeps its roles");
    for stated in [
        json!({"users": {"owner": {"roles": []}}}),
        json!({"acls": [acl_rule("owner deny write topic in")]}),
    ] {
        team.apply(&stated, "--prune --scope all:shop-*")
            .failed(4, "would stop source git");
        assert_says(
            &team.run("diff -f d.json").err,
            "this change stops source git",
        );
    }
    let rules = ["owner allow write topic in", "owner allow read group git"].map(acl_rule);
    let narrowed = team.apply(&json!({"users": {"owner": {}}, "acls": rules}), "--prune");
    assert!(
        narrowed.text().ends_with("-> []\n3 changes applied."),
        "the roles must go last"
    );
    team.assert_receives("git").await;

    let taken = team.apply(
        &json!({"sources": {"git": source("in")}}),
        "--take-over --prune --scope users",
    );
    assert_says(taken.text(), "delete user owner");
    team.assert_receives("git").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_admin_role_passes_only_to_a_user_who_can_log_in() {
    let team = Team::start().await;
    let admin = &team.0.admin;
    admin.put("/v1/users/next", json!({})).await.success();
    for key in [
        json!({"user": "next", "name": "sqs", "access_key": true}),
        json!({"user": "next", "name": "old", "expires_in": "1ms"}),
    ] {
        admin.post("/v1/api-keys", key).await.success();
    }
    let mut file = json!({"users": {"admin": {"roles": []}, "next": {"roles": ["admin"]}}});
    team.apply(&file, "").failed(4, "no admin could log in");
    assert_eq!(admin.get("/v1/users/next").await.json()["roles"], json!([]));
    team.write("password", "a long password");
    file["users"]["next"]["password"] = json!({"file": "password"});
    team.apply(&file, "").ok();
    admin
        .basic("next", "a long password")
        .get("/v1/users")
        .await
        .expect(200);
}

#[tokio::test]
async fn the_node_checks_a_plan_of_more_than_a_mebibyte() {
    let team = Team::start().await;
    let deletion = |n: usize| json!({"action": "delete", "object": {"kind": "topic", "name": format!("{n:0200}")}});
    let plan = json!({"changes": Vec::from_iter((0..5_000).map(deletion))});
    assert!(1024 * 1024 < plan.to_string().len());
    let impact = team.0.admin.post("/v1/dry-run/impact", plan).await.ok();
    assert_eq!(impact["changes"].as_array().unwrap().len(), 5_000);
}

#[tokio::test]
async fn what_a_failed_template_leaves_prunes_nothing() {
    let team = Team::start().await;
    let before = json!({"topics": {"t": {}}, "acls": [acl_rule("u allow read topic t")]});
    team.apply(&before, "").ok();
    let create = |dir: &str| std::fs::create_dir(team.0.dir.path().join(dir)).unwrap();
    let prune = || team.run("apply -f all --prune --scope topics --allow-loss");
    create("all");
    for (text, says) in [
        ("# generated\ntopics:\n", "d.yaml:2: topics has no value"),
        ("queues: {}\n---\ntopics: null", "write topics: {}"),
        ("schemas:", "schemas has no value"),
        ("x-base: {}", "the file has no section"),
        ("users: {u: {}}\ntopics: {t: }\nacls:", "write acls: []"),
    ] {
        team.write("all/d.yaml", text);
        prune().failed(2, says);
        team.run("diff -f all").ok();
    }
    team.write("all/d.yaml", "topics: {}\nqueues:");
    create("all/shop");
    prune().failed(2, "all/shop has no");
    team.write("all/shop/.gitkeep", "");
    team.write("all/shop/topics.yaml.j2", "");
    prune().failed(2, "all/shop has no");
    team.write("all/shop/order.avsc", "{}");
    team.write("all/other.yaml", "null\n---\n{}");
    prune().failed(2, "other.yaml:1: this document is empty");
    team.write("all/other.yaml", "{}");
    #[cfg(unix)]
    {
        std::os::unix::fs::symlink("../out", team.0.dir.path().join("all/more")).unwrap();
        prune().failed(2, "all/more is a broken link");
        create("out");
        team.write("out/d.yaml", "{}");
    }
    assert_says(prune().text(), "delete topic t");
}

#[tokio::test]
async fn spare_copies_and_rendered_templates_do_not_stop_a_prune() {
    let team = Team::start().await;
    team.apply(&json!({"topics": {"a": {}, "b": {}}}), "").ok();
    let root = team.0.dir.path().join("all");
    for dir in ["old", "templates"] {
        std::fs::create_dir_all(root.join(dir)).unwrap();
    }
    #[cfg(unix)]
    std::os::unix::fs::symlink("../gone.md", root.join("README.md")).unwrap();
    team.write("all/queues.yaml", "queues:\n# mails: {}");
    team.write("all/old/topics.yaml.bak", "");
    team.write("all/templates/topics.yaml.j2", "");
    let prune = || team.run("apply -f all --prune --scope topics --allow-loss");
    prune().failed(2, "all/templates has no");
    team.write("all/topics.yaml", "topics: {a: }");
    assert_says(prune().text(), "delete topic b");
}

#[tokio::test]
async fn an_empty_document_prunes_nothing_but_a_spare_separator_is_accepted() {
    let team = Team::start().await;
    team.apply(&json!({"topics": {"a": {}, "b": {}}}), "").ok();
    let prune = |rest: &str| {
        team.write("d.yaml", &format!("# header\n---\ntopics: {{a: }}\n{rest}"));
        team.run("apply -f d.yaml --prune --scope topics --allow-loss")
    };
    let helm = "---\n# Source: shop/templates/b.yaml\n";
    for rest in [
        helm,
        "--- # Source: b\r\n\r\n---\r\nqueues: {}",
        "---\nnull\n...\n",
    ] {
        prune(rest).failed(2, "d.yaml:4: this document is empty");
    }
    assert_says(
        prune("---\n---\n# Source: b\n{}\n---\n# topics: {b: }\n").text(),
        "delete topic b",
    );
    assert_eq!(prune(helm).text(), "No changes.");
}

#[tokio::test]
async fn a_topic_stays_while_another_teams_consumer_group_reads_it() {
    let team = Team::start().await;
    let admin = &team.0.admin;
    let shop = admin.user("shop", &[]).await;
    admin.acl("shop allow all topic shop.*").await;
    admin.acl("shop allow all group shop.*").await;
    let join = async |group: &str, topic: &str| {
        admin.topic(topic, &["x"]).await;
        let path = format!("/v1/groups/{group}/poll");
        admin
            .post(&path, json!({"topics": [topic]}))
            .await
            .field("member")
    };
    join("shop.app", "shop.own").await;
    let member = join("billing", "shop.orders").await;
    let prune = |caller: &Caller| {
        team.apply_as(
            caller,
            &json!({}),
            "--prune --scope topics:shop.* --allow-loss",
        )
    };
    let hidden = prune(&shop);
    assert_says(hidden.text(), "delete topic shop.own");
    assert_says(
        &hidden.err,
        "shop.orders is not deleted, because an object that you may not describe uses it",
    );
    let visible = prune(admin);
    assert_eq!(visible.text(), "No changes.");
    assert_says(&visible.err, "consumer group billing reads it");
    admin
        .post("/v1/groups/billing/leave", json!({"member": member}))
        .await
        .success();
    assert_says(prune(&shop).text(), "delete topic shop.orders");
}

#[tokio::test]
async fn a_plan_too_large_for_one_request_keeps_what_hidden_objects_use() {
    let team = Team::start().await;
    let shop = team.0.admin.user("shop", &[]).await;
    let rules =
        ["topic", "group", "subject"].map(|it| acl_rule(&format!("shop allow all {it} shop.*")));
    let before = json!({
        "acls": rules,
        "schemas": {"shop.bound": {"versions": [{"schema": "\"int\""}]}},
        "topics": {"shop.free": {}, "shop.used": {"schema": {"value": {"subject": "shop.bound"}}}},
        "queues": {"secret": {"topics": ["shop.used"]}},
    });
    team.apply(&before, "").ok();
    // Together, these queues name more than 1 MiB of topics.
    let topics = Vec::from_iter((0..60).map(|it| format!("shop.{it:0193}")));
    let mut file = json!({"queues": {}});
    for index in 0..85 {
        file["queues"][format!("shop.q{index}")] = json!({"topics": topics});
    }
    team.write("d.json", &file.to_string());
    let plan = team.run_as(
        &shop,
        "diff -f d.json --prune --scope topics --scope schemas",
    );
    let deletions = Vec::from_iter(plan.text().lines().filter(|it| it.starts_with("delete")));
    assert_eq!(deletions, ["delete topic shop.free"]);
    assert_says(&plan.err, "an object that you may not describe uses it");
}

#[tokio::test]
async fn a_removed_user_that_has_to_stay_gains_no_access() {
    let team = Team::start().await;
    let admin = &team.0.admin;
    admin.topic("billing", &["x"]).await;
    admin.topic("in", &[]).await;
    let bot = admin.user("shop-bot", &["consumer", "producer"]).await;
    let own = admin.user("shop-ci", &["admin"]).await;
    for user in ["shop-bot", "shop-ci"] {
        admin.acl(&format!("{user} deny all topic billing")).await;
    }
    bot.put("/v1/sources/git", source("in")).await.success();
    let pruned = team.apply_as(&own, &json!({}), "--prune --scope all:shop-*");
    assert_eq!(pruned.text(), "No changes.");
    assert_says(&pruned.err, "it narrows a right that stays");
    bot.get("/v1/topics/billing/records").await.expect(403);
}

#[tokio::test]
async fn a_scope_of_one_section_leaves_the_rights_that_it_shares_with_others() {
    let team = Team::start().await;
    let before = json!({"users": {"shared": {}}, "acls": [acl_rule("shared allow read group q")]});
    team.apply(&before, "").ok();
    let prune = |scope: &str| {
        team.apply(
            &json!({"users": {"shared": {}}}),
            &format!("--prune --scope {scope}"),
        )
    };
    assert_eq!(prune("schedules").text(), "No changes.");
    assert_says(prune("queues:q").text(), "delete acl");
}

#[tokio::test]
async fn a_subject_keeps_the_version_that_another_teams_topic_enforces() {
    let team = Team::start().await;
    let [int, long] = ["\"int\"", "\"long\""].map(|it| json!({"schema": it}));
    let bound = json!({"schema": {"value": {"subject": "shop-money"}}});
    let before = json!({"schemas": {"shop-money": {"versions": [int, long]}}, "topics": {"billing": bound, "shop-in": bound}});
    team.apply(&before, "").ok();
    let after =
        json!({"schemas": {"shop-money": {"versions": [int]}}, "topics": {"shop-in": bound}});
    let prune = || team.apply(&after, "--prune --scope all:shop-* --allow-loss");
    let kept = prune();
    assert_eq!(kept.text(), "No changes.");
    assert_says(
        &kept.err,
        "keeps its later versions, because topic billing uses it",
    );
    team.0.admin.delete("/v1/topics/billing").await.success();
    assert_says(prune().text(), "without [2]");
}

#[tokio::test]
async fn a_subscription_that_is_created_again_keeps_its_dead_letters() {
    let team = Team::start().await;
    team.0.admin.topic("s.push-dead-letters", &["x"]).await;
    let subscription = json!({"topics": ["t"], "start": "latest", "url": team.endpoint()});
    let file = json!({"subscriptions": {"s": subscription}});
    let pruned = team.apply(
        &file,
        "--prune --scope topics --allow-loss --secrets-out out",
    );
    assert_says(&pruned.err, "because subscription s uses it");
}
