//! A host with a virtual clock. It speaks JSON, as the real ones do.

use std::collections::VecDeque;

use serde_json::{Value, json};

use super::vectors::VECTORS;
use crate::{Call, Secret, from_json, stretch};

/// Five nodes with the cluster id of the vectors.
pub fn vault() -> Value {
    let endpoint = |node| json!({"url": format!("https://node{node}"), "node": node, "seat": node});
    json!({
        "cluster_id": VECTORS["values"]["cluster_id"],
        "endpoints": (1..=5).map(endpoint).collect::<Vec<_>>(),
    })
}

fn parse<T: serde::de::DeserializeOwned>(message: &Value) -> T {
    from_json(message.to_string().as_bytes()).unwrap()
}

/// The call of the vectors with the path of this request.
pub fn vector_call(request: &Value) -> &'static Value {
    let url = request["url"].as_str().unwrap();
    let mut calls = VECTORS["calls"].as_array().unwrap().iter();
    calls
        .find(|call| url.ends_with(call["path"].as_str().unwrap()))
        .unwrap()
}

pub fn answer(status: u16, body: &Value) -> Value {
    json!({"type": "answer", "status": status, "body": body.to_string()})
}

pub struct FakeHost {
    pub vault: Value,
    pub state: Option<String>,
    /// The effects of the last call.
    pub effects: Vec<Value>,
    pub now_ms: u64,
}

impl FakeHost {
    pub fn new() -> Self {
        Self {
            vault: vault(),
            state: None,
            effects: Vec::new(),
            now_ms: 0,
        }
    }

    /// Runs a call, and returns its outcome or its error.
    ///
    /// `instead` may give an effect another result than the usual one; null is one that never comes.
    pub fn run(
        &mut self,
        operation: &Value,
        mut instead: impl FnMut(&Value) -> Option<Value>,
    ) -> Value {
        let task = json!({"connection": {"current": self.vault}, "operation": operation});
        let mut call = Call::new(parse(&task));
        let (mut open, mut input) = (VecDeque::<Value>::new(), json!({}));
        (self.effects, self.now_ms) = (Vec::new(), 0);
        loop {
            input["now_ms"] = json!(self.now_ms + 5_000);
            let step = call.step(parse(&input));
            open.retain(|effect| !step.cancel.iter().any(|id| effect["id"] == *id));
            open.extend(step.start.iter().map(|effect| json!(effect)));
            self.effects
                .extend(step.start.iter().map(|effect| json!(effect)));
            if let Some(end) = step
                .outcome
                .map(|each| json!(each))
                .or(step.error.map(|each| json!(each)))
            {
                assert_eq!(open, [] as [Value; 0], "effects are left open");
                return end;
            }
            input = loop {
                let quick = open.iter().position(|effect| effect["type"] != "sleep");
                let effect = open
                    .remove(quick.unwrap_or(0))
                    .expect("the call waits for nothing");
                let result = instead(&effect).unwrap_or_else(|| self.usual_result(&effect));
                if !result.is_null() {
                    break json!({"id": effect["id"], "result": result});
                }
            };
        }
    }

    /// The effects of the last call that have this type.
    pub fn effects_of(&self, kind: &str) -> Vec<&Value> {
        self.effects
            .iter()
            .filter(|effect| effect["type"] == kind)
            .collect()
    }

    fn usual_result(&mut self, effect: &Value) -> Value {
        match effect["type"].as_str().unwrap() {
            "load" => json!({"type": "loaded", "state": self.state}),
            "token" => {
                json!({"type": "token", "token": format!(" Bearer renewed-{}\n", effect["renew"])})
            }
            "stretch" => {
                let output = stretch(&parse::<Secret>(&effect["input"])).unwrap();
                json!({"type": "stretched", "output": output})
            }
            "send" => {
                let mut body = vector_call(effect)["answer"].clone();
                body["node"] = effect["peer"]["node"].clone();
                answer(200, &body)
            }
            "save" => {
                self.state = effect["state"].as_str().map(String::from);
                json!({"type": "done"})
            }
            _ => {
                self.now_ms += effect["ms"].as_u64().unwrap();
                json!({"type": "done"})
            }
        }
    }
}
