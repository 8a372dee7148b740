//! Comparisons of a client's open requests with the stored ones.

use serde_json::{Value, json};

use super::Api;
use super::tables::over_a_database;

everywhere! {
    release_is_no_loss_even_after_the_history_has_dropped_it
    request_that_ended_without_its_grant_is_lost
    release_by_another_request_with_the_same_token_is_no_excuse
    grant_to_another_caller_with_the_same_token_is_no_excuse
    converted_grant_is_not_lost
    second_grant_to_a_request_is_lost_even_after_an_upgrade
    rest_of_a_partly_released_grant_is_still_compared
}

/// A session that holds `a` with the number 1.
struct Client {
    api: Api,
    id: String,
    session: Value,
    grant: Value,
}

impl Client {
    async fn start() -> Self {
        Self::start_at(Api::start().await).await
    }

    async fn start_at(api: Api) -> Self {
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

    /// The storage then knows the number, but no grant of it.
    async fn cancel(&self, name: &str, request_id: &str) {
        let body = json!({"session": self.session, "request_id": request_id});
        assert_eq!(self.api.post(&format!("/v1/locks/{name}/release"), body).await.status, 200);
    }

    /// Acts on `a` as another program would, which has only the lease.
    async fn by_lease(&self, action: &str, mut body: Value) -> Value {
        body["lease"] = self.grant["lease"].clone();
        let reply = self.api.post(&format!("/v1/locks/a/{action}"), body).await;
        assert_eq!(reply.status, 200, "{}", reply.text);
        reply.json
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
        json!({"number": 2, "holds": client.holds(2)}),
    ] {
        let result =
            client.compare(json!({"requests": [request], "differences": differences})).await;
        assert_eq!((&result["lost"], &result["differences"][0]["number"]), (&json!([]), &json!(2)));
        differences = result["differences"].clone();
    }
}

#[tokio::test]
async fn level_is_not_lost_because_other_levels_were_released_meanwhile() {
    let mut client = Client::start().await;
    client.by_lease("release", json!({})).await;
    let enter = async |client: &Client, number: u64| {
        let id = format!("seq-000{number}");
        let body = json!({"session": client.session, "request_id": id, "owner": "task", "reentrant": true});
        client.api.post("/v1/locks/a/acquire", body).await.json
    };
    client.grant = enter(&client, 2).await;
    let leave = async |number: u64| {
        client.by_lease("release", json!({"request_id": format!("release-{number}")})).await
    };
    enter(&client, 3).await;
    assert_eq!(enter(&client, 4).await["depth"], 3);
    leave(3).await;
    let mut differences = json!([]);
    for short in [5, 6] {
        enter(&client, short).await;
        let requests =
            [2, 4, short].map(|number| json!({"number": number, "holds": client.holds(0)}));
        leave(short).await;
        let result =
            client.compare(json!({"requests": requests, "differences": differences})).await;
        assert_eq!(result["lost"], json!([]), "{result}");
        assert_ne!(result["differences"], json!([]));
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

async fn release_is_no_loss_even_after_the_history_has_dropped_it(api: Api) {
    let client = Client::start_at(api).await;
    let stated = json!({"requests": [{"number": 1, "holds": client.holds(0)}]});
    let mut lease = client.grant["lease"].clone();
    for _ in 0..40 {
        client.api.post("/v1/locks/a/release", json!({"lease": lease})).await;
        assert_eq!(client.compare(stated.clone()).await["released"], json!([1]));
        lease = client.api.post("/v1/locks/a/acquire", json!({})).await.json["lease"].clone();
    }
}

async fn request_that_ended_without_its_grant_is_lost(api: Api) {
    let client = Client::start_at(api).await;
    client.cancel("b", "seq-0002").await;
    let stated = json!({"requests": [{"number": 2, "holds": [{"name": "b", "token": 900}]}]});
    assert_eq!(client.compare_twice(stated).await["lost"], json!([2]));
}

async fn release_by_another_request_with_the_same_token_is_no_excuse(api: Api) {
    let client = Client::start_at(api).await;
    client.cancel("a", "seq-0002").await;
    client.by_lease("release", json!({})).await;
    for number in [2, 7] {
        let stated = json!({"requests": [{"number": number, "holds": client.holds(0)}]});
        assert_eq!(client.compare_twice(stated).await["lost"], json!([number]));
    }
}

async fn grant_to_another_caller_with_the_same_token_is_no_excuse(api: Api) {
    let client = Client::start_at(api).await;
    let requests = [1, 2].map(|number| json!({"number": number, "holds": client.holds(0)}));
    assert_eq!(client.compare_twice(json!({"requests": requests})).await["lost"], json!([2]));
}

async fn converted_grant_is_not_lost(api: Api) {
    let client = Client::start_at(api).await;
    let stated = json!({"requests": [{"number": 1, "holds": client.holds(0)}]});
    for mode in ["shared", "exclusive", "shared", "exclusive"] {
        client.by_lease("convert", json!({"mode": mode})).await;
        assert_eq!(client.compare(stated.clone()).await, nothing());
    }
    assert_eq!(client.by_lease("renew", json!({})).await["first_token"], client.grant["token"]);
    client.by_lease("release", json!({})).await;
    assert_eq!(client.compare(stated).await["released"], json!([1]));
}

async fn second_grant_to_a_request_is_lost_even_after_an_upgrade(api: Api) {
    let client = Client::start_at(api).await;
    let earlier = json!([{"name": "a", "token": client.grant["token"].as_u64().unwrap() - 1}]);
    let stated = json!({"requests": [{"number": 1, "holds": earlier, "upgrading": true}]});
    for mode in ["shared", "exclusive"] {
        client.by_lease("convert", json!({"mode": mode})).await;
        assert_eq!(client.compare_twice(stated.clone()).await["lost"], json!([1]));
    }
}

async fn rest_of_a_partly_released_grant_is_still_compared(api: Api) {
    let client = Client::start_at(api).await;
    let locks = json!([{"name": "b"}, {"name": "c"}]);
    let body = json!({"session": client.session, "request_id": "seq-0002", "locks": locks});
    let grant = client.api.post("/v1/acquire", body).await.json;
    let held = |lock: &Value| json!({"name": lock["name"], "token": lock["token"]});
    let holds = grant["locks"].as_array().unwrap().iter().map(held);
    let stated = json!({"requests": [{"number": 2, "holds": Value::from_iter(holds)}]});
    client.api.post("/v1/release", json!({"lease": grant["lease"], "names": ["b"]})).await;
    assert_eq!(client.compare(stated.clone()).await, nothing());

    // They push that release out of the server's memory.
    for number in 3..40 {
        let body = json!({"session": client.session, "request_id": format!("seq-{number:04}")});
        let lease = &client.api.post("/v1/locks/b/acquire", body).await.json["lease"];
        client.api.post("/v1/locks/b/release", json!({"lease": lease})).await;
    }
    assert_eq!(client.compare(stated.clone()).await, nothing());
    client.api.post("/v1/locks/c/break", json!({"reason": "a test", "any": true})).await;
    assert_eq!(client.compare_twice(stated).await["lost"], json!([2]));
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
