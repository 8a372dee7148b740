//! One wait for all requests of a session.

use serde_json::{Value, json};

use super::tables::over_a_database;
use super::{Api, Reply};
use crate::fixture::soon;
use crate::service::eventually;

everywhere! {
    waiters_are_served_in_the_order_of_the_list
    an_invalid_request_does_not_fail_the_others
    each_release_of_a_list_has_its_own_result
    a_wait_with_the_same_cursor_reports_the_same
    a_grant_without_a_wait_is_no_update
    the_end_of_a_time_limit_is_reported
    a_waiter_gets_the_lock_of_an_expired_session
    several_locks_are_one_grant
    recalls_breaks_and_the_end_are_reported
    waiters_are_absent_from_a_broken_connection_to_the_next_wait
    another_secret_gets_no_updates
}

/// The client of a session.
struct Client<'a> {
    api: &'a Api,
    session: Value,
    cursor: Value,
}

impl<'a> Client<'a> {
    async fn open(api: &'a Api) -> Self {
        let session = api.post("/v1/sessions", json!({"ttl": 600})).await.json;
        Client { api, cursor: session["cursor"].clone(), session }
    }

    async fn post(&self, verb: &str, mut body: Value) -> Reply {
        body["session"] = self.session["session"].clone();
        let id = self.session["id"].as_str().unwrap();
        soon(self.api.post(&format!("/v1/sessions/{id}/{verb}"), body)).await
    }

    async fn acquire(&self, requests: &[Value]) -> Value {
        let reply = self.post("acquire", json!({"requests": requests})).await;
        assert_eq!(reply.status, 200, "{}", reply.text);
        reply.json["results"].clone()
    }

    async fn enqueue(&self, request: &Value) {
        assert_eq!(
            self.acquire(std::slice::from_ref(request)).await[0]["error"]["code"],
            "waiting"
        );
    }

    async fn poll(&self, hold: u64) -> Reply {
        self.post("wait", json!({"after": self.cursor, "hold": hold})).await
    }

    async fn updates(&mut self) -> Value {
        let reply = self.poll(600).await;
        assert_eq!(reply.status, 200, "{}", reply.text);
        self.cursor = reply.json["cursor"].clone();
        reply.json
    }

    /// Follows the updates until this request, and no other, is granted.
    async fn grant_of(&mut self, request: &Value) -> Value {
        loop {
            let updates = self.updates().await;
            if let [grant] = updates["granted"].as_array().unwrap().as_slice() {
                assert_eq!(grant["request_id"], request["request_id"]);
                return grant.clone();
            }
            assert_eq!(updates["changed"][0]["owner"], request["owner"], "{updates}");
            if let Some(grant) = self.acquire(std::slice::from_ref(request)).await[0].get("grant") {
                return grant.clone();
            }
        }
    }
}

fn request(name: &str, number: usize) -> Value {
    json!({"name": name, "wait": 600, "owner": format!("task-{number}"), "request_id": format!("seq-{number:08}")})
}

async fn release(api: &Api, lease: impl Into<Value>) {
    assert_eq!(api.post("/v1/release", json!({"lease": lease.into()})).await.status, 200);
}

async fn waiters_are_served_in_the_order_of_the_list(api: Api) {
    let mut client = Client::open(&api).await;
    let requests: Vec<Value> = (0..40).map(|number| request("a", number)).collect();
    let results = client.acquire(&requests).await;
    let last = &results[39]["error"];
    assert_eq!((&last["position"], &last["holders"][0]["owner"]), (&json!(39), &json!("task-0")));
    let mut grant = results[0]["grant"].clone();
    for request in &requests[1..] {
        release(&api, grant["lease"].clone()).await;
        grant = client.grant_of(request).await;
    }
}

async fn an_invalid_request_does_not_fail_the_others(api: Api) {
    let client = Client::open(&api).await;
    let requests = [
        request("", 1),
        json!({"name": "a"}),
        json!({"nmae": "a"}),
        json!({"hold": 1}),
        request("a", 2),
    ];
    let results = client.acquire(&requests).await;
    let fields = [0, 1, 2, 3].map(|index| results[index]["error"]["field"].clone());
    assert_eq!(fields, ["name", "request_id", "nmae", "hold"]);
    assert_eq!(results[4]["grant"]["name"], "a");
    for count in [0, 257] {
        let reply = client.post("acquire", json!({"requests": vec![request("b", 3); count]})).await;
        assert_eq!((reply.status, &reply.json["field"]), (400, &json!("requests")));
    }
}

async fn each_release_of_a_list_has_its_own_result(api: Api) {
    let client = Client::open(&api).await;
    let requests = [request("a", 1), request("broken", 2), request("kept", 3), request("kept", 4)];
    let grants = client.acquire(&requests).await;
    api.post("/v1/locks/broken/break", json!({"any": true, "reason": "test"})).await;
    let requests = json!([
        {"name": "a", "lease": grants[0]["grant"]["lease"]},
        {"name": "broken", "lease": grants[1]["grant"]["lease"]},
        {"name": "kept", "request_id": requests[3]["request_id"]},
        {},
        {"session": client.session["session"]},
        {"nmae": "a"},
    ]);
    let results = &client.post("release", json!({"requests": requests})).await.json["results"];
    assert_eq!(results[0]["release"]["released"], true);
    assert_eq!(results[1]["error"]["reason"], "broken");
    assert_eq!(results[2]["release"]["cancelled"], true);
    let fields = [3, 4, 5].map(|index| results[index]["error"]["field"].clone());
    assert_eq!(fields, ["lease", "session", "nmae"]);
    assert_eq!(api.get("/v1/locks/kept").await.json["holders"][0]["owner"], "task-3");
}

async fn a_wait_with_the_same_cursor_reports_the_same(api: Api) {
    let (mut client, lease) = (Client::open(&api).await, api.take("a").await);
    client.enqueue(&request("a", 1)).await;
    release(&api, lease).await;
    let first = client.post("wait", json!({"after": client.cursor, "grants": false})).await.json;
    assert_eq!(first["changed"], json!([{"name": "a", "owner": "task-1"}]));
    client.grant_of(&request("a", 1)).await;
    let next = client.poll(0).await.json;
    assert_eq!((&next["granted"], &next["changed"]), (&json!([]), &json!([])));
}

async fn a_grant_without_a_wait_is_no_update(api: Api) {
    let client = Client::open(&api).await;
    client.acquire(&[request("a", 1)]).await;
    eventually("the feed has the grant", || async {
        api.get("/v1/stats").await.json["locks"]["held"] == 1 && client.cursor != api.cursor()
    })
    .await;
    let updates = client.poll(0).await.json;
    assert_eq!((&updates["granted"], &updates["changed"]), (&json!([]), &json!([])));
    assert_ne!(updates["cursor"], client.cursor, "the cursor of an idle session must not grow old");
}

async fn the_end_of_a_time_limit_is_reported(api: Api) {
    let (mut client, mut short) = (Client::open(&api).await, request("a", 1));
    short["wait"] = json!(0.05);
    api.take("a").await;
    client.enqueue(&short).await;
    assert_eq!(client.updates().await["changed"], json!([{"name": "a", "owner": "task-1"}]));
    assert_eq!(client.acquire(&[short]).await[0]["error"]["code"], "request_finished");
}

async fn a_waiter_gets_the_lock_of_an_expired_session(api: Api) {
    let mut client = Client::open(&api).await;
    let silent = api.post("/v1/sessions", json!({"ttl": 3})).await.json;
    api.post("/v1/locks/a/acquire", json!({"session": silent["session"]})).await;
    client.enqueue(&request("a", 1)).await;
    client.grant_of(&request("a", 1)).await;
}

async fn several_locks_are_one_grant(api: Api) {
    let (mut client, mut both) = (Client::open(&api).await, request("a", 1));
    (both["name"], both["locks"]) = (Value::Null, json!([{"name": "a"}, {"name": "b"}]));
    let leases = [api.take("a").await, api.take("b").await];
    client.enqueue(&both).await;
    for lease in leases {
        release(&api, lease).await;
    }
    assert_eq!(client.grant_of(&both).await["locks"][1]["name"], "b");
}

async fn recalls_breaks_and_the_end_are_reported(api: Api) {
    let mut client = Client::open(&api).await;
    let token = client.acquire(&[request("a", 1)]).await[0]["grant"]["token"].clone();
    api.post("/v1/locks/a/recall", json!({"within": 60, "reason": "deploy"})).await;
    assert_eq!(client.updates().await["recalled"][0]["token"], token);
    api.post("/v1/locks/a/break", json!({"any": true, "reason": "hung"})).await;
    assert_eq!(client.updates().await["lost"][0]["why"], "hung");
    let (ended, _) = tokio::join!(client.poll(600), client.post("end", json!({})));
    assert_eq!(ended.code(), (410, "session_ended"));
}

async fn waiters_are_absent_from_a_broken_connection_to_the_next_wait(api: Api) {
    let (mut gone, mut next) = (Client::open(&api).await, Client::open(&api).await);
    let lease = api.take("a").await;
    gone.enqueue(&request("a", 1)).await;
    next.enqueue(&request("a", 2)).await;
    let is_absent = || async { api.get("/v1/locks/a").await.json["queue"][0]["absent"] == true };
    // As after an election. The return of the waiter then shows that the wait has reached the server.
    api.service.app().backend.mark_absent(gone.session["id"].as_str().unwrap().parse().unwrap());
    eventually("it is absent", is_absent).await;
    tokio::select! {
        reply = gone.poll(600) => panic!("{reply:?}"),
        () = eventually("it is present", || async { !is_absent().await }) => {}
    }
    eventually("it is absent again", is_absent).await;
    release(&api, lease).await;
    release(&api, next.grant_of(&request("a", 2)).await["lease"].clone()).await;
    gone.grant_of(&request("a", 1)).await;
}

async fn another_secret_gets_no_updates(api: Api) {
    let mut client = Client::open(&api).await;
    let id = client.session["id"].as_str().unwrap();
    client.session["session"] = json!(format!("{id}.{}", "A".repeat(32)));
    assert_eq!(client.poll(0).await.code(), (410, "session_ended"));
}

#[tokio::test]
async fn an_unknown_cursor_asks_for_all_requests_again() {
    let (api, other) = (Api::start().await, Api::start().await);
    let mut client = Client::open(&api).await;
    client.cursor = json!(other.cursor());
    assert_eq!(client.updates().await["resync"], true);
    assert_eq!(client.poll(0).await.json["resync"], false);
}

#[tokio::test]
async fn more_grants_at_once_than_a_subscription_buffers_all_arrive() {
    let api = Api::start().await;
    let (mut client, lease) = (Client::open(&api).await, api.take("a").await);
    let mut readers: Vec<Value> = (0..1_500).map(|number| request("a", number)).collect();
    readers.iter_mut().for_each(|reader| reader["mode"] = json!("shared"));
    for part in readers.chunks(256) {
        client.acquire(part).await;
    }
    let (first, ()) = tokio::join!(client.updates(), release(&api, lease));
    let mut granted = first["granted"].as_array().unwrap().clone();
    while granted.len() < readers.len() {
        granted.extend_from_slice(client.updates().await["granted"].as_array().unwrap());
    }
    assert!(
        granted
            .iter()
            .map(|grant| &grant["owner"])
            .eq(readers.iter().map(|reader| &reader["owner"]))
    );
}

#[tokio::test]
async fn each_lock_of_independent_entries_counts_in_the_rate() {
    let api = Api::start().await;
    for (is_independent, expected) in
        [("false", Value::Null), ("true", json!("requests_per_second"))]
    {
        let key = json!({"name": is_independent, "roles": ["lock"], "requests_per_second": 2});
        let key = api.post("/v1/keys", key).await.json["key"].as_str().unwrap().to_owned();
        let session = api.post_as(&key, "/v1/sessions", json!({})).await.json;
        let requests: Vec<_> =
            (0..=50).map(|it| request(&format!("{is_independent}{}", it % 50), it)).collect();
        let path = format!("/v1/sessions/{}/acquire", session["id"].as_str().unwrap());
        let body = json!({"session": session["session"], "requests": requests});
        let mut post = super::posting(&key, &path, &body);
        post.headers_mut().insert("tenure-independent", is_independent.parse().unwrap());
        let results = &api.send(post).await.json["results"];
        assert_eq!(results[49]["error"]["limit"], expected);
        assert_eq!(results[50]["error"]["code"], "waiting", "it has the name of the first");
    }
}
