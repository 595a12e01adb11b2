//! Runs calls of one account, with damaged tasks, states, answers and messages of the host.

use serde_json::{Value, json};

use crate::dice::Dice;
use crate::requests::{CURRENT, KEY, PASSWORD, PREVIOUS, ask, ask_with, vault_file};
use crate::vault::{Vault, text};

/// A call has 30 s, and each step here takes at least 10 ms.
const MOST_STEPS: usize = 4000;
const PROBLEMS: &[(u16, &str)] = &[
    (400, "malformed"),
    (401, "token"),
    (401, "sign-in-required"),
    (403, "forbidden"),
    (403, "proof-rejected"),
    (404, "not-found"),
    (404, "not-registered"),
    (405, "method-not-allowed"),
    (409, "stale"),
    (409, "superseded"),
    (409, "conflict"),
    (413, "too-large"),
    (423, "exhausted"),
    (423, "locked"),
    (429, "busy"),
    (500, "internal"),
    (503, "no-quorum"),
    (503, "hsm-unavailable"),
    (503, "ledger-full"),
    (503, "draining"),
    (503, "issuer-unavailable"),
];

pub struct Device<'a> {
    dice: Dice<'a>,
    vaults: [Vault; 2],
    state: Option<String>,
    check: Value,
}

/// Stores a key, perhaps in a previous vault, and makes further calls. Returns their last steps.
pub fn run(choices: &[u8]) -> Vec<Value> {
    let mut device = Device {
        dice: Dice(choices),
        vaults: [Vault::new(CURRENT), Vault::new(PREVIOUS)],
        state: None,
        check: "".into(),
    };
    let (first, later) = if device.dice.rarely(3) {
        let succession = json!({"current": vault_file(CURRENT), "previous": vault_file(PREVIOUS)});
        (json!({"current": vault_file(PREVIOUS)}), succession)
    } else {
        let only = json!({"current": vault_file(CURRENT)});
        (only.clone(), only)
    };
    let register = json!({"type": "register", "password": PASSWORD, "backup_key": text(&KEY)});
    let mut ends = vec![device.call(&first, &register)];
    for _ in 0..4 {
        let operation = device.operation();
        ends.push(device.call(&later, &operation));
    }
    ends
}

impl Device<'_> {
    fn operation(&mut self) -> Value {
        let password = if self.dice.rarely(6) {
            "wrong é"
        } else {
            PASSWORD
        };
        let (key, replace) = (text(&KEY), self.dice.one_of(&["nothing", "own", "any"]));
        self.dice.one_of(&[
            json!({"type": "recover", "password": password}),
            json!({"type": "recover", "password": password}),
            json!({"type": "register", "password": password, "backup_key": key, "replace": replace}),
            json!({"type": "change-password", "password": password, "new_password": PASSWORD}),
            json!({"type": "resume-registration"}),
            json!({"type": "abandon-registration"}),
            json!({"type": "status"}),
            json!({"type": "delete"}),
            json!({"type": "remove-state", "force": replace == "any"}),
            json!({"type": "make-password-check", "password": password, "backup_key": key}),
            json!({"type": "check-password", "password": password, "backup_key": key, "check": self.check}),
        ])
    }

    /// Returns the last step; null if the task was refused, or the call was dropped.
    fn call(&mut self, connection: &Value, operation: &Value) -> Value {
        let task = json!({"connection": connection, "timeout_ms": 30_000, "operation": operation});
        let task = self.dice.perhaps_damaged(20, task);
        let (started, _) = ask_with(format!(r#"{{"op":"start","task":{task}}}"#), &[]);
        let Some(handle) = started["ok"].get("handle") else {
            return Value::Null;
        };
        let end = self.drive(handle, task.contains(r#""timeout_ms":30000"#));
        ask(&json!({"op": "close", "handle": handle}), &[]);
        if let Some(check) = end["outcome"].get("check") {
            self.check = check.clone();
        }
        end
    }

    fn drive(&mut self, handle: &Value, must_end: bool) -> Value {
        let (mut open, mut now_ms) = (Vec::<Value>::new(), 0);
        let mut input = json!({"now_ms": now_ms});
        let mut is_honest = true;
        for _ in 0..MOST_STEPS {
            let sent = self.dice.perhaps_damaged(100, input.clone());
            is_honest &= serde_json::from_str::<Value>(&sent).is_ok_and(|sent| sent == input);
            let request = format!(r#"{{"op":"step","handle":{handle},"input":{sent}}}"#);
            let step = ask_with(request, &[]).0["ok"].take();
            if step.is_null() || !step["outcome"].is_null() || !step["error"].is_null() {
                return step;
            }
            open.retain(|effect| !step["cancel"].as_array().unwrap().contains(&effect["id"]));
            open.extend_from_slice(step["start"].as_array().unwrap());
            assert!(
                !(open.is_empty() && is_honest),
                "the call waits for nothing"
            );
            if open.is_empty() || self.dice.rarely(80) {
                return Value::Null;
            }
            // A timer usually ends after the other effects.
            let usual = open.iter().position(|effect| effect["type"] != "sleep");
            let is_usual = !self.dice.rarely(20);
            let next = usual.filter(|_| is_usual);
            let effect = open.remove(next.unwrap_or_else(|| self.dice.below(open.len())));
            now_ms += 10 + effect["ms"].as_u64().unwrap_or_default().min(1 << 40);
            input = json!({"now_ms": now_ms, "id": effect["id"], "result": self.perform(&effect)});
        }
        assert!(!(must_end && is_honest), "the call does not end");
        Value::Null
    }

    fn perform(&mut self, effect: &Value) -> Value {
        if self.dice.rarely(100) {
            let kind = self.dice.one_of(&["failed", "in-use", "done"]);
            return json!({"type": kind, "detail": self.dice.damage_text("disk full")});
        }
        match effect["type"].as_str().unwrap() {
            "load" => {
                let state = self
                    .state
                    .as_deref()
                    .map(|text| serde_json::from_str(text).unwrap());
                let state = state.map(|state| self.dice.perhaps_damaged(6, state));
                return json!({"type": "loaded", "state": state});
            }
            "save" => self.state = effect["state"].as_str().map(Into::into),
            "remove" => self.state = None,
            "token" => return json!({"type": "token", "token": "a.b.c"}),
            "stretch" => return json!({"type": "stretched", "output": effect["input"]}),
            "send" => return self.send(effect),
            _ => {}
        }
        json!({"type": "done"})
    }

    fn send(&mut self, effect: &Value) -> Value {
        let peer = &effect["peer"];
        let vault = &mut self.vaults[usize::from(peer["cluster_id"] == PREVIOUS)];
        let (method, url) = (effect["method"].as_str(), effect["url"].as_str());
        let (_, path) = url.unwrap().rsplit_once("/v1/").unwrap();
        let body = serde_json::from_str(effect["body"].as_str().unwrap_or_default());
        let node = peer["node"].as_u64().unwrap();
        let answer = vault.answer(node, method.unwrap(), path, &body.unwrap_or_default());
        if self.dice.rarely(30) {
            let causes = [
                "not-connected",
                "certificate",
                "timeout",
                "lost",
                "too-large",
            ];
            return json!({"type": "no-answer", "cause": self.dice.one_of(&causes)});
        }
        let (status, body) = match answer {
            None => (404, json!({"code": "not-registered", "charged": "no"})),
            Some(_) if self.dice.rarely(20) => self.problem(),
            Some(answer) => (200, answer),
        };
        let body = self.dice.perhaps_damaged(16, body);
        let retry_after = self.dice.rarely(4).then(|| self.dice.damage_text("2"));
        json!({"type": "answer", "status": status, "body": body, "retry_after": retry_after})
    }

    fn problem(&mut self) -> (u16, Value) {
        let (status, code) = self.dice.one_of(PROBLEMS);
        let body = json!({
            "code": code,
            "detail": self.dice.damage_text("the cause"),
            "charged": self.dice.one_of(&["no", "yes", "unknown"]),
        });
        (status, body)
    }
}
