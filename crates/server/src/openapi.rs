//! The OpenAPI document, generated from the annotations of the routes and the types of the wire.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use http::StatusCode;
use utoipa::OpenApi;
use utoipa::openapi::path::{Operation, Parameter, ParameterBuilder, ParameterIn};
use utoipa::openapi::schema::{KnownFormat, Object, ObjectBuilder, Schema, SchemaFormat, Type};
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityScheme};
use utoipa::openapi::{Content, Header, RefOr, Required, Response};

use crate::routes::Handlers;

#[derive(OpenApi)]
#[openapi(
    info(title = "Tenure", description = "Distributed locks with fencing tokens, queues and the answer to who holds it."),
    security(("key" = [])),
    tags((name = "locks"), (name = "sessions"), (name = "jobs"), (name = "tables"), (name = "resources"), (name = "changes"), (name = "messages"), (name = "operator"), (name = "keys"),
        (name = "cluster"), (name = "service")),
    components(schemas(
        tenure_api::ChangeEvent, tenure_api::EndedEvent, tenure_api::RecalledEvent, tenure_api::ResyncEvent,
        tenure_api::EndEvent, tenure_api::Many, tenure_api::StateFilter, tenure_api::SortName, tenure_api::BadReason, tenure_api::MessageEvent, tenure_api::RecoveredEvent,
    ))
)]
struct Document;

/// The whole document.
fn document() -> utoipa::openapi::OpenApi {
    let mut document = Document::openapi().merge_from(Handlers::openapi());
    let components = document.components.get_or_insert_default();
    let bearer = SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer));
    components.add_security_scheme("key", bearer);
    components.schemas.values_mut().for_each(describe_fields);
    for path in document.paths.paths.values_mut() {
        let operations = [&mut path.get, &mut path.put, &mut path.post, &mut path.delete];
        operations.into_iter().flatten().for_each(complete);
    }
    document
}

/// Operations with the header `Idempotency-Key`.
const REPEATABLE: &[&str] = &[
    "locks_acquire",
    "locks_acquire_many",
    "locks_release_lock",
    "locks_release_many",
    "locks_hand_over",
    "sessions_open",
    "jobs_start",
    "tables_ids",
    "tables_put",
    "tables_delete",
    "resources_begin",
    "resources_claim",
    "changes_put",
    "changes_delete",
];
/// Operations whose response has the row's revision in a header.
const TAGGED: &[&str] = &["tables_get", "tables_put", "changes_get", "changes_put"];

/// Adds what is the same for all routes, so that their annotations need not repeat it.
fn complete(operation: &mut Operation) {
    let tag = operation.tags.iter().flatten().next().cloned().unwrap_or_default();
    let id = format!("{tag}_{}", operation.operation_id.take().unwrap_or_default());
    for (status, response) in &mut operation.responses.responses {
        let RefOr::T(response) = response else { continue };
        complete_response(status, response);
        if status.starts_with(['2', '3']) && TAGGED.contains(&id.as_str()) {
            response.headers.insert("ETag".to_owned(), RefOr::T(Header::default()));
        }
    }
    if let Some(parameters) = &mut operation.parameters {
        correct_parameters(parameters);
    }
    if REPEATABLE.contains(&id.as_str()) {
        let key = ParameterBuilder::new()
            .name("Idempotency-Key")
            .parameter_in(ParameterIn::Header)
            .required(Required::False)
            .description(Some("Names the request, so that a retry is the same request"))
            .schema(Some(Object::with_type(Type::String)));
        operation.parameters.get_or_insert_default().push(key.build().into());
    }
    operation.operation_id = Some(id);
}

fn complete_response(status: &str, response: &mut Response) {
    if response.description.is_empty() {
        response.description = description(status);
    }
    let is_refusal = !status.starts_with(['1', '2', '3']);
    if is_refusal && let Some(problem) = response.content.swap_remove("application/json") {
        response.content.insert("application/problem+json".to_owned(), problem);
    }
    if let Some(file) = response.content.get_mut("application/octet-stream") {
        let binary = SchemaFormat::KnownFormat(KnownFormat::Binary);
        let bytes = ObjectBuilder::new().schema_type(Type::String).format(Some(binary));
        *file = RefOr::T(Content::new(Some(bytes)));
    }
}

/// A name in the path excludes the parameter that the query has for it elsewhere. A header is absent, but never null.
fn correct_parameters(parameters: &mut Vec<RefOr<Parameter>>) {
    let mut names = BTreeSet::new();
    parameters.retain_mut(|parameter| {
        let RefOr::T(parameter) = parameter else { return true };
        if parameter.parameter_in == ParameterIn::Header {
            parameter.schema = Some(Object::with_type(Type::String).into());
        }
        names.insert(parameter.name.clone())
    });
}

/// Moves the description of an optional field from the reference inside its schema to the field, where code generators
/// look for it.
fn describe_fields(schema: &mut RefOr<Schema>) {
    match schema {
        RefOr::T(Schema::Object(object)) => {
            object.properties.values_mut().for_each(describe_fields);
        }
        RefOr::T(Schema::AllOf(parts)) => parts.items.iter_mut().for_each(describe_fields),
        RefOr::T(Schema::OneOf(choice)) => {
            for item in &mut choice.items {
                match item {
                    RefOr::Ref(named) if !named.description.is_empty() => {
                        choice.description = Some(std::mem::take(&mut named.description));
                    }
                    _ => describe_fields(item),
                }
            }
        }
        _ => {}
    }
}

fn description(status: &str) -> String {
    let known = status.parse::<StatusCode>().ok().and_then(|status| status.canonical_reason());
    known.unwrap_or("An error: `code` is the reason").to_owned()
}

/// The document as JSON.
pub(crate) fn json() -> &'static str {
    static JSON: LazyLock<String> =
        LazyLock::new(|| document().to_pretty_json().expect("the document has only plain values"));
    &JSON
}

#[cfg(test)]
mod tests {
    use serde::Serialize;
    use serde::de::DeserializeOwned;
    use serde_json::Value;
    use tenure_api::{
        ActionName, BadReason, Code, ConsumerState, EndReason, EndedName, IncidentKind, JobOutcome,
        JobStateName, KindName, LinkName, LockState, LostName, MessageKind, Mode, OperationName,
        PurposeName, RoleName, RowActionName, RunKindName, RunOutcome, SessionEndName, SkipName,
        SortName, SpanKind, StateFilter, StatusName, StepState,
    };
    use utoipa::ToSchema;

    use super::*;

    fn parsed() -> Value {
        serde_json::from_str(json()).unwrap()
    }

    /// Every object in the document.
    fn objects(value: &Value) -> Vec<&serde_json::Map<String, Value>> {
        match value {
            Value::Object(members) => {
                std::iter::once(members).chain(members.values().flat_map(objects)).collect()
            }
            Value::Array(items) => items.iter().flat_map(objects).collect(),
            _ => Vec::new(),
        }
    }

    fn operations(document: &Value) -> Vec<&Value> {
        let paths = document["paths"].as_object().unwrap().values();
        paths.flat_map(|path| path.as_object().unwrap().values()).collect()
    }

    #[test]
    fn every_reference_resolves() {
        let document = parsed();
        let references = objects(&document).into_iter().filter_map(|object| object.get("$ref"));
        for reference in references.filter_map(Value::as_str) {
            let pointer = reference.strip_prefix('#').unwrap();
            assert!(document.pointer(pointer).is_some(), "{reference} leads nowhere");
        }
    }

    #[test]
    fn every_operation_has_a_unique_id_and_described_responses() {
        let (document, mut ids) = (parsed(), BTreeSet::new());
        for operation in operations(&document) {
            let id = operation["operationId"].as_str().unwrap();
            assert!(ids.insert(id), "{id} is there twice");
            let responses = operation["responses"].as_object().unwrap();
            assert!(responses.contains_key("default"), "{id} has no error");
            for (status, response) in responses {
                assert!(response["description"].is_string(), "{id} {status}");
                let is_problem = response["content"]["application/problem+json"].is_object();
                assert_eq!(is_problem, !status.starts_with(['1', '2', '3']), "{id} {status}");
            }
        }
        let known = |listed: &&&str| ids.contains(**listed);
        assert_eq!(REPEATABLE.iter().chain(TAGGED).filter(known).count(), 18);
    }

    #[test]
    fn every_parameter_has_one_place_and_is_never_null() {
        let document = parsed();
        for operation in operations(&document) {
            let (id, mut names) = (&operation["operationId"], BTreeSet::new());
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                let name = parameter["name"].as_str().unwrap();
                assert!(names.insert(name), "{id}: {name} is there twice");
                assert!(!parameter["schema"]["type"].is_array(), "{id}: {name} may be null");
            }
        }
    }

    #[test]
    fn optional_fields_keep_their_descriptions() {
        let document = parsed();
        let choices = objects(&document).into_iter().filter_map(|object| object.get("oneOf"));
        for choice in choices.filter_map(Value::as_array) {
            let mut references = choice.iter().filter(|item| item["$ref"].is_string());
            assert!(references.all(|item| item["description"].is_null()), "{choice:?}");
        }
        let wait = &document["components"]["schemas"]["AcquireRequest"]["properties"]["wait"];
        assert!(wait["description"].is_string());
    }

    #[test]
    fn durations_and_files_have_formats() {
        let document = parsed();
        assert_eq!(document["components"]["schemas"]["Seconds"]["format"], "double");
        let backup = &document["paths"]["/v1/cluster/backup"]["get"]["responses"]["200"];
        let file = &backup["content"]["application/octet-stream"]["schema"];
        assert_eq!((&file["type"], &file["format"]), (&"string".into(), &"binary".into()));
    }

    /// Whether the server sends each of these names: it reads an unknown one as `other`.
    fn sends<T: Serialize + DeserializeOwned>(names: &Value) -> bool {
        let mut names = names.as_array().unwrap().iter();
        names.all(|name| {
            let read = serde_json::from_value::<T>(name.clone());
            read.is_ok_and(|read| serde_json::to_value(read).unwrap() == *name)
        })
    }

    #[test]
    fn enum_values_match_the_json_values() {
        let document = parsed();
        let schemas = document["components"]["schemas"].as_object().unwrap();
        for (schema, names) in schemas.iter().filter_map(|(name, s)| Some((name, s.get("enum")?))) {
            macro_rules! is_sent {
                ($($name:ident)+) => {
                    $(schema.as_str() == $name::name() && sends::<$name>(names))||+
                };
            }
            let is_sent = is_sent!(
                ActionName BadReason Code ConsumerState EndReason EndedName KindName LinkName LockState LostName
                MessageKind Mode OperationName PurposeName RoleName RowActionName RunOutcome SessionEndName
                SortName SpanKind StateFilter StatusName StepState JobOutcome JobStateName RunKindName SkipName IncidentKind
            );
            assert!(is_sent, "{schema} is unknown here, or the server has other names: {names}");
        }
    }
}
