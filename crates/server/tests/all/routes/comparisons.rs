//! Comparisons of a client's open requests with the stored ones.

use serde_json::{Value, json};

use super::Api;

/// A session that holds `a` with the number 1.
struct Client {
    api: Api,
    id: String,
    session: Value,
    grant: Value,
}

impl Client {
    async fn start() -> Self {
        let api = Api::start().await;
        let opened = api.post("/v1/sessions", json!({"ttl": 600})).await.json;
        let session = opened["session"].clone();
        let body = json!({"session": session, "request_id": "seq-0001"});
        let grant = api.post("/v1/locks/a/acquire", body).await.json;
        Client { api, id: opened["id"].as_str().unwrap().to_owned(), session, grant }
    }

    async fn compare(&self, mut body: Value) -> Value {
        body["session"] = self.session.clone();
        self.api.post(&format!("/v1/sessions/{}/compare", self.id), body).await.json
    }

    /// Sends the same list twice, and returns the second response.
    async fn compare_twice(&self, mut body: Value) -> Value {
        let first = self.compare(body.clone()).await;
        assert_eq!((&first["lost"], &first["repeat"]), (&json!([]), &json!([])));
        body["differences"] = first["differences"].clone();
        self.compare(body).await
    }

    /// A write, so it comes after a cancellation that a comparison has begun.
    async fn is_held(&self) -> bool {
        self.api.post("/v1/locks/a/renew", json!({"lease": self.grant["lease"]})).await.status
            == 200
    }

    fn holds(&self, token_offset: u64) -> Value {
        json!([{"name": "a", "token": self.grant["token"].as_u64().unwrap() + token_offset}])
    }
}

fn nothing() -> Value {
    json!({"differences": [], "lost": [], "released": [], "repeat": []})
}

#[tokio::test]
async fn missing_grant_and_waiter_are_reported_at_the_second_comparison() {
    let client = Client::start().await;
    let requests = json!([
        {"number": 1, "holds": client.holds(0)},
        {"number": 2, "holds": client.holds(1)},
        {"number": 3, "waits": ["a", "b"]},
        {"number": 4},
    ]);
    let result = client.compare_twice(json!({"requests": requests, "below": 5})).await;
    assert_eq!(result, json!({"differences": [], "lost": [2], "released": [], "repeat": [3]}));
}

#[tokio::test]
async fn token_that_a_later_request_has_got_again_is_lost() {
    let client = Client::start().await;
    let stated = json!({"requests": [{"number": 0, "holds": client.holds(0)}, {"number": 1}]});
    assert_eq!(client.compare_twice(stated).await["lost"], json!([0]));
}

#[tokio::test]
async fn request_that_has_changed_since_its_difference_is_not_lost() {
    let client = Client::start().await;
    let mut differences = json!([]);
    for request in [
        json!({"number": 2, "waits": ["a"]}),
        json!({"number": 2, "holds": client.holds(1)}),
        json!({"number": 2, "holds": client.holds(1), "upgrading": true}),
        json!({"number": 2, "holds": client.holds(2), "upgrading": true}),
    ] {
        let result =
            client.compare(json!({"requests": [request], "differences": differences})).await;
        assert_eq!((&result["lost"], &result["differences"][0]["number"]), (&json!([]), &json!(2)));
        differences = result["differences"].clone();
    }
}

#[tokio::test]
async fn only_a_request_that_two_lists_lack_is_cancelled() {
    let client = Client::start().await;
    for outside in [json!({"below": 1}), json!({"from": 2, "below": 9})] {
        assert_eq!(client.compare_twice(outside).await, nothing());
    }
    let first = client.compare(json!({"below": 2})).await;
    assert_eq!(first["differences"], json!([{"number": 1, "state": "closed"}]));
    let listed = json!({"requests": [{"number": 1}], "differences": first["differences"]});
    assert_eq!(client.compare(listed).await, nothing());
    assert!(client.is_held().await);

    client.compare(json!({"differences": first["differences"]})).await;
    assert!(!client.is_held().await);
}

#[tokio::test]
async fn release_is_no_loss_even_after_the_history_has_dropped_it() {
    let client = Client::start().await;
    let stated = json!({"requests": [{"number": 1, "holds": client.holds(0)}]});
    let mut lease = client.grant["lease"].clone();
    for _ in 0..40 {
        client.api.post("/v1/locks/a/release", json!({"lease": lease})).await;
        assert_eq!(client.compare(stated.clone()).await["released"], json!([1]));
        lease = client.api.post("/v1/locks/a/acquire", json!({})).await.json["lease"].clone();
    }
}

#[tokio::test]
async fn higher_token_is_accepted_only_during_an_upgrade() {
    let client = Client::start().await;
    for mode in ["shared", "exclusive"] {
        let body = json!({"lease": client.grant["lease"], "mode": mode});
        assert_eq!(client.api.post("/v1/locks/a/convert", body).await.status, 200);
    }
    let stated = |upgrading| json!({"requests": [{"number": 1, "holds": client.holds(0), "upgrading": upgrading}]});
    assert_eq!(client.compare_twice(stated(true)).await, nothing());
    assert_eq!(client.compare_twice(stated(false)).await["lost"], json!([1]));
}

#[tokio::test]
async fn requests_and_differences_are_limited() {
    let client = Client::start().await;
    let waits = Value::from_iter((2..1026).map(|number| json!({"number": number, "waits": ["b"]})));
    let differences = &client.compare(json!({"requests": waits})).await["differences"];
    assert_eq!(differences.as_array().unwrap().len(), 512);
    let entries = [("requests", json!({"number": 1})), ("differences", differences[0].clone())];
    for (field, entry) in entries {
        let refused = client.compare(json!({field: vec![entry; 1025]})).await;
        assert_eq!((&refused["code"], &refused["field"]), (&json!("bad_request"), &json!(field)));
    }
}
