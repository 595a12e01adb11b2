//! Whole calls: the contract with the host, and what the conformance test cannot arrange.

use serde_json::{Value, json};

use super::fake_host::{FakeHost, answer, vector_call};
use super::vectors::{login_state, value};
use crate::bytes::base64url;
use crate::{Call, Input, Task, from_json};

fn recover() -> Value {
    json!({"type": "recover", "password": String::from_utf8(value("password")).unwrap()})
}

fn status() -> Value {
    json!({"type": "status"})
}

/// A host whose last call was killed after it had saved the attempt of the vectors.
fn interrupted() -> FakeHost {
    let attempt = json!({
        "ke1": base64url(&value("ke1")), "client_state": base64url(&login_state()), "charged": "unknown",
    });
    FakeHost {
        state: Some(json!({"format": 1, "attempt": attempt}).to_string()),
        ..FakeHost::new()
    }
}

fn saved(host: &FakeHost) -> Value {
    serde_json::from_str(host.state.as_ref().unwrap()).unwrap()
}

/// Gives this result to each effect of a type, or to each request whose URL has this end.
fn on(what: &'static str, result: Value) -> impl FnMut(&Value) -> Option<Value> {
    move |effect| {
        let has_url = effect["url"]
            .as_str()
            .is_some_and(|url| url.ends_with(what));
        (has_url || effect["type"] == what).then(|| result.clone())
    }
}

fn no_answer(cause: &str) -> Value {
    json!({"type": "no-answer", "cause": cause})
}

#[test]
fn an_interrupted_recovery_sends_the_requests_of_the_vectors() {
    let mut host = interrupted();
    let outcome = host.run(&recover(), |_| None);
    assert_eq!(
        outcome["backup_key"],
        base64url(&value("backup_key")),
        "{outcome}"
    );
    let mut posts = host.effects_of("send");
    posts.retain(|request| request["method"] == "POST");
    assert_eq!(posts.len(), 2);
    for request in posts {
        let body: Value = serde_json::from_str(request["body"].as_str().unwrap()).unwrap();
        assert_eq!(body, vector_call(request)["body"]);
        assert_eq!(request["headers"]["Authorization"], "Bearer renewed-false");
    }
    assert_eq!(saved(&host)["attempt"], Value::Null);
    assert_eq!(
        saved(&host)["pins"]["record_id"],
        base64url(&value("record_id"))
    );
}

#[test]
fn an_attempt_is_kept_exactly_if_it_may_have_been_counted() {
    for (cause, charged) in [
        ("not-connected", "no"),
        ("connect-timeout", "no"),
        ("certificate", "no"),
        ("forbidden", "no"),
        ("timeout", "unknown"),
        ("lost", "unknown"),
        ("too-large", "unknown"),
        ("network", "unknown"),
    ] {
        let mut host = FakeHost::new();
        let error = host.run(&recover(), on("/v1/attempts", no_answer(cause)));
        assert_eq!(
            (&error["kind"], &error["charged"]),
            (&json!("unavailable"), &json!(charged))
        );
        assert_eq!(
            saved(&host)["attempt"].is_null(),
            charged == "no",
            "{cause}"
        );
        assert!(host.now_ms < 30_000);
    }
}

#[test]
fn a_refused_attempt_is_kept_because_the_platform_may_have_sent_it_twice() {
    let mut host = FakeHost::new();
    let refusal = answer(401, &json!({"code": "token", "charged": "no"}));
    let error = host.run(&recover(), on("/v1/attempts", refusal));
    assert_eq!(error["kind"], "denied");
    assert_eq!(saved(&host)["attempt"]["charged"], "unknown");
}

#[test]
fn a_device_without_a_network_learns_that_soon() {
    for cause in ["not-connected", "network"] {
        let mut host = FakeHost::new();
        let error = host.run(&status(), on("send", no_answer(cause)));
        assert_eq!(error["reason"], "unreachable");
        assert!(
            error["message"]
                .as_str()
                .unwrap()
                .contains("node1 and 4 more"),
            "{error}"
        );
        assert!(host.now_ms <= 2_100, "{}", host.now_ms);
    }
}

#[test]
fn a_call_that_the_apps_settings_forbid_tries_each_node_once_and_names_the_setting() {
    let mut host = FakeHost::new();
    let refusal = json!({"type": "no-answer", "cause": "forbidden", "detail": "see NSSetting"});
    let error = host.run(&status(), on("send", refusal));
    assert_eq!(error["obstacle"], "certificate");
    let message = error["message"].as_str().unwrap();
    assert!(message.contains("(see NSSetting)"), "{message}");
    assert!(message.contains("corrects its settings"), "{message}");
    let mut asked = host.effects_of("send");
    asked.sort_by_key(|request| request["peer"]["node"].as_u64());
    let nodes: Vec<_> = asked.iter().map(|each| &each["peer"]["node"]).collect();
    assert_eq!(nodes, [1, 2, 3, 4, 5]);
}

#[test]
fn a_call_succeeds_if_the_apps_settings_forbid_only_some_nodes() {
    let outcome = interrupted().run(&recover(), |effect| {
        let node = effect["peer"]["node"].as_u64()?;
        (node <= 2).then(|| no_answer("forbidden"))
    });
    assert_eq!(
        outcome["backup_key"],
        base64url(&value("backup_key")),
        "{outcome}"
    );
}

#[test]
fn a_retry_after_beyond_the_deadline_ends_the_call_at_once() {
    let mut busy = answer(429, &json!({"code": "busy"}));
    busy["retry_after"] = "60".into();
    let mut host = FakeHost::new();
    let error = host.run(&status(), on("/v1/record", busy));
    assert_eq!(
        (&error["reason"], &error["retry_after_ms"]),
        (&json!("busy"), &json!(60_000))
    );
    assert_eq!(host.now_ms, 0);
}

#[test]
fn a_refused_token_is_renewed_once() {
    let mut host = FakeHost::new();
    let error = host.run(
        &status(),
        on(
            "/v1/record",
            answer(401, &json!({"code": "token", "charged": "no"})),
        ),
    );
    assert_eq!(error["kind"], "denied");
    let renewals: Vec<_> = host
        .effects_of("token")
        .iter()
        .map(|each| &each["renew"])
        .collect();
    assert_eq!(renewals, [false, true]);
}

#[test]
fn a_call_without_a_usable_token_ends_and_counts_no_guess() {
    for (result, kind) in [
        (Value::Null, "unavailable"),
        (
            json!({"type": "failed", "detail": "TypeError"}),
            "token-failed",
        ),
        (json!({"type": "token", "token": "two\r\nlines"}), "denied"),
        (json!({"type": "done"}), "internal"),
    ] {
        let mut host = FakeHost::new();
        let error = host.run(&recover(), on("token", result));
        assert_eq!(
            (&error["kind"], &error["charged"]),
            (&json!(kind), &json!("no"))
        );
        assert!(
            host.effects_of("send")
                .iter()
                .all(|request| request["method"] == "GET")
        );
    }
}

#[test]
fn a_call_waits_for_the_lock_until_its_deadline() {
    let mut host = FakeHost::new();
    let mut busy = std::iter::repeat_n(json!({"type": "in-use"}), 3);
    let outcome = host.run(&status(), |effect| {
        (effect["type"] == "load").then(|| busy.next())?
    });
    assert_eq!(
        (&outcome["state"], host.effects_of("load").len()),
        (&json!("active"), 4)
    );
    let error = host.run(&status(), on("load", json!({"type": "in-use"})));
    assert_eq!(
        (&error["kind"], host.effects_of("send").len()),
        (&json!("state"), 0)
    );
}

#[test]
fn an_answer_without_a_certificate_counts_as_none_under_an_authority() {
    let mut host = FakeHost::new();
    host.vault["ca_pem"] = "-----BEGIN CERTIFICATE-----".into();
    let error = host.run(&status(), |_| None);
    assert!(
        error["message"]
            .as_str()
            .unwrap()
            .contains("no certificate was seen"),
        "{error}"
    );
    assert!(host.effects_of("token").is_empty());
}

#[test]
fn a_failure_of_argon2id_keeps_the_interrupted_attempt() {
    let mut host = interrupted();
    let error = host.run(&recover(), on("stretch", json!({"type": "failed"})));
    assert_eq!(
        (&error["kind"], &error["charged"]),
        (&json!("device"), &json!("unknown"))
    );
    assert_eq!(saved(&host)["attempt"]["ke1"], base64url(&value("ke1")));
}

/// The answer of the vectors with other values in some fields.
fn answer_with(request: &Value, fields: &Value) -> Value {
    let mut body = vector_call(request)["answer"].clone();
    for (name, value) in fields.as_object().unwrap() {
        body[name] = value.clone();
    }
    answer(200, &body)
}

#[test]
fn under_public_certificates_a_node_cannot_exclude_another_by_claiming_its_id() {
    let mut host = interrupted();
    let outcome = host.run(&recover(), |effect| match effect["url"].as_str()? {
        "https://node1/v1/vault" => {
            let claim = json!({"node": 2, "nodes": [{"id": 2, "seat": 1}]});
            Some(answer_with(effect, &claim))
        }
        "https://node1/v1/attempts" => {
            Some(answer_with(effect, &json!({"ke2": base64url(&[0; 320])})))
        }
        url if url.starts_with("https://node2/") || url.starts_with("https://node1/") => None,
        _ => Some(no_answer("network")),
    });
    assert_eq!(outcome["type"], "recovered", "{outcome}");
}

#[test]
fn a_password_check_needs_the_password_and_the_key_but_no_vault() {
    let mut host = FakeHost::new();
    let make =
        json!({"type": "make-password-check", "password": "st\u{E4}ple", "backup_key": "AAAA"});
    let check = host.run(&make, |_| None)["check"].clone();
    assert_ne!(host.run(&make, |_| None)["check"], check);
    for (password, key, expected) in [
        ("sta\u{308}ple", "AAAA", true),
        ("staple", "AAAA", false),
        ("st\u{E4}ple", "AAAB", false),
    ] {
        let test = json!({"type": "check-password", "password": password, "backup_key": key, "check": check});
        assert_eq!(host.run(&test, |_| None)["matches"], expected);
        let effects: Vec<_> = host.effects.iter().map(|each| &each["type"]).collect();
        assert_eq!(effects, ["stretch", "sleep"]); // the sleep is its time limit
    }
}

#[test]
fn bad_arguments_are_refused_before_any_effect() {
    for operation in [
        json!({"type": "recover", "password": ""}),
        json!({"type": "register", "password": "a", "backup_key": ""}),
        json!({"type": "register", "password": "a", "backup_key": base64url(&[0; 996])}),
        json!({"type": "change-password", "password": "a", "new_password": ""}),
        json!({"type": "check-password", "password": "a", "backup_key": "AAAA", "check": "AQ"}),
    ] {
        let mut host = FakeHost::new();
        assert_eq!(host.run(&operation, |_| None)["kind"], "invalid-argument");
        assert!(host.effects.is_empty(), "{operation}");
    }
}

#[test]
fn no_error_and_no_debug_output_quotes_a_secret() {
    for text in [
        r#"{"timeout_ms": "hunter2, expected hunter2", "operation": {"type": "status"}}"#,
        r#"{"operation": {"type": "hunter2"}}"#,
        r#"{"operation": {"type": "recover", "hunter2": 1}}"#,
        r#"{"operation": {"type": "recover", "password": "hunter2\ud800"}}"#,
        r#"{"operation": {"type": "register", "password": "a", "backup_key": "hunter2"}}"#,
    ] {
        let error = from_json::<Task>(text.as_bytes()).unwrap_err();
        assert!(!error.message.contains("hunter2"), "{error}");
    }
    let text =
        r#"{"operation": {"type": "register", "password": "hunter2", "backup_key": "____"}}"#;
    let shown = format!("{:?}", from_json::<Task>(text.as_bytes()).unwrap());
    assert!(
        ["hunter2", "____", "255"]
            .iter()
            .all(|secret| !shown.contains(secret)),
        "{shown}"
    );
}

#[test]
fn a_step_after_the_end_is_an_error() {
    let mut call = Call::new(from_json(br#"{"operation": {"type": "status"}}"#).unwrap());
    let input: Input =
        from_json(br#"{"now_ms": 1e300, "id": 9, "result": {"type": "done"}}"#).unwrap();
    assert!(
        call.step(input.clone())
            .error
            .unwrap()
            .message
            .contains("connection")
    );
    assert!(
        call.step(input)
            .error
            .unwrap()
            .message
            .contains("already over")
    );
}
