//! The OpenAPI document of one registered service. It describes the ingress routes of the public handlers.
//!
//! Start at [`service_document`].

use abide_schema::{Handler, InputRule, JsonSchema, ServiceRevision};
use abide_types::{HandlerKind, ServiceKind};
use serde_json::{Map, Value, json};

const INVOKE_DOCS: &str = "https://docs.restate.dev/invoke/http";
const DELAY_DOCS: &str = "https://docs.restate.dev/invoke/http#sending-a-delayed-message-over-http";
const IDEMPOTENCY_DOCS: &str = "https://docs.restate.dev/invoke/http#invoke-a-handler-idempotently";

/// Describes a service. `ingress` is the URL under which clients reach the ingress.
pub(crate) fn service_document(service: &ServiceRevision, ingress: Option<&str>) -> Value {
    let mut paths = Map::new();
    let mut schemas = Map::from_iter([("RestateError".to_owned(), error_schema())]);
    let handlers = service.handlers.values();
    for handler in handlers.filter(|handler| handler.public.unwrap_or(true)) {
        describe(service, handler, &mut paths, &mut schemas);
    }
    let mut info = json!({ "title": service.name, "version": service.revision.to_string() });
    if let Some(documentation) = &service.documentation {
        info["description"] = documentation.as_str().into();
    }
    if !service.metadata.is_empty() {
        info["x-restate-extensions"] = json!(service.metadata);
    }
    let mut document = json!({
        "openapi": "3.1.0",
        "info": info,
        "paths": paths,
        "components": {
            "parameters": parameters(),
            "responses": responses(),
            "schemas": schemas,
        },
        "tags": [
            tag("Request Response", "Call a handler and wait for its result"),
            tag("Send", "Start a handler without waiting for its result"),
            tag("Attach", "Wait for the result of an earlier request"),
            tag("Get Output", "Get the result of an earlier request if it is available"),
        ],
    });
    if let Some(url) = ingress {
        document["servers"] = json!([{ "url": url, "description": "Ingress URL" }]);
    }
    document
}

/// Adds the paths of one handler and the schemas that they use.
fn describe(
    service: &ServiceRevision,
    handler: &Handler,
    paths: &mut Map<String, Value>,
    schemas: &mut Map<String, Value>,
) {
    let operations = Operations::new(service, handler, schemas);
    let target = match service.kind {
        ServiceKind::Service => format!("{}/{}", service.name, handler.name),
        ServiceKind::VirtualObject | ServiceKind::Workflow => {
            format!("{}/{{key}}/{}", service.name, handler.name)
        }
    };
    let mut add = |path: String, method: &str, operation: Value| {
        paths.insert(path, json!({ method: operation }));
    };
    add(format!("/restate/call/{target}"), "post", operations.call());
    add(format!("/restate/send/{target}"), "post", operations.send());
    let earlier = match (service.kind, handler.kind) {
        (ServiceKind::Workflow, HandlerKind::Workflow) => {
            format!("/restate/workflow/{}/{{key}}", service.name)
        }
        // Calls to the other handlers of a workflow have no idempotency key.
        (ServiceKind::Workflow, _) => return,
        _ => format!("/restate/invocation/{target}/{{idempotencyKey}}"),
    };
    add(format!("{earlier}/attach"), "get", operations.attach());
    add(format!("{earlier}/output"), "get", operations.output());
}

/// Describes the operations of one handler.
struct Operations<'a> {
    service: &'a ServiceRevision,
    handler: &'a Handler,
    request: Option<Value>,
    response: Value,
}

impl<'a> Operations<'a> {
    fn new(service: &'a ServiceRevision, handler: &'a Handler, schemas: &mut Map<String, Value>) -> Self {
        Self { request: request(handler, schemas), response: response(handler, schemas), service, handler }
    }

    /// Whether requests can have an idempotency key.
    fn is_idempotent(&self) -> bool {
        self.service.kind != ServiceKind::Workflow
    }

    fn is_keyed(&self) -> bool {
        self.service.kind != ServiceKind::Service
    }

    fn target(&self) -> String {
        format!("{}/{}", self.service.name, self.handler.name)
    }

    fn operation(&self, suffix: &str, tag: Option<&str>, default: &str) -> Value {
        let description = self.handler.documentation.as_deref();
        let mut operation = json!({
            "operationId": format!("{}{suffix}", self.handler.name),
            "summary": self.handler.name,
            "description": description.unwrap_or(default),
        });
        if let Some(tag) = tag {
            operation["tags"] = json!([tag]);
        }
        operation
    }

    fn request_parameters(&self) -> Vec<Value> {
        let key = self.is_keyed().then(|| parameter("key"));
        let idempotency = self.is_idempotent().then(|| parameter("idempotencyKeyHeader"));
        key.into_iter().chain(idempotency).collect()
    }

    fn call(&self) -> Value {
        let text = format!("Call {} and wait for its result", self.target());
        let mut operation = self.operation("", Some("Request Response"), &text);
        operation["parameters"] = self.request_parameters().into();
        if let Some(request) = &self.request {
            operation["requestBody"] = request.clone();
        }
        operation["responses"] = json!({
            "200": self.response,
            "default": answer("GenericError"),
        });
        operation
    }

    fn send(&self) -> Value {
        let text = format!("Start {} without waiting for its result", self.target());
        let mut operation = self.operation("Send", Some("Send"), &text);
        let mut parameters = self.request_parameters();
        parameters.push(parameter("delay"));
        operation["parameters"] = parameters.into();
        if let Some(request) = &self.request {
            operation["requestBody"] = request.clone();
        }
        operation["responses"] = json!({
            "200": answer("Send"),
            "202": answer("Send"),
            "default": answer("GenericError"),
        });
        operation
    }

    fn attach(&self) -> Value {
        let text = format!("Wait for the result of an earlier request to {}", self.target());
        let mut operation = self.earlier("Attach", "Attach", &text);
        operation["responses"] = json!({
            "200": self.response,
            "404": answer("InvocationNotFoundError"),
            "default": answer("GenericError"),
        });
        operation
    }

    fn output(&self) -> Value {
        let text = format!("Get the result of an earlier request to {} if it is available", self.target());
        let mut operation = self.earlier("Output", "Get Output", &text);
        operation["responses"] = json!({
            "200": self.response,
            "404": answer("InvocationNotFoundError"),
            "470": answer("InvocationNotReadyError"),
            "default": answer("GenericError"),
        });
        operation
    }

    /// An operation on an earlier request. Deprecated in favour of `/restate/lookup`.
    fn earlier(&self, suffix: &str, tag: &str, default: &str) -> Value {
        let mut operation = self.operation(suffix, Some(tag), default);
        let key = self.is_keyed().then(|| parameter("key"));
        let idempotency = self.is_idempotent().then(|| parameter("idempotencyKeyPath"));
        operation["parameters"] = key.into_iter().chain(idempotency).collect();
        operation["deprecated"] = true.into();
        operation
    }
}

/// The request body; `None` for a handler without input.
fn request(handler: &Handler, schemas: &mut Map<String, Value>) -> Option<Value> {
    let mut content = Map::new();
    for rule in handler.input.rules() {
        match rule {
            InputRule::Empty => {}
            InputRule::ContentType(content_type) => {
                content.insert(content_type.to_string(), json!({}));
            }
            InputRule::Json { content_type, schema } => {
                let name = format!("{}Request", handler.name);
                let media = with_schema(name, schema, schemas);
                content.insert(content_type.to_string(), media);
            }
        }
    }
    let required = !handler.input.rules().contains(&InputRule::Empty);
    (!content.is_empty()).then(|| json!({ "content": content, "required": required }))
}

fn response(handler: &Handler, schemas: &mut Map<String, Value>) -> Value {
    let output = &handler.output;
    let Some(content_type) = &output.content_type else {
        return json!({ "description": "Empty" });
    };
    let media = match &output.schema {
        Some(schema) => with_schema(format!("{}Response", handler.name), schema, schemas),
        None => json!({}),
    };
    json!({ "description": "The result", "content": { content_type: media } })
}

/// Adds a schema to the components and returns a reference to it.
fn with_schema(name: String, schema: &JsonSchema, schemas: &mut Map<String, Value>) -> Value {
    let location = format!("#/components/schemas/{name}");
    let mut schema = match schema.to_value() {
        // Equivalent, but supported by more tools.
        Value::Bool(true) => json!({}),
        schema => schema,
    };
    rebase_references(&mut schema, &location);
    schemas.insert(name, schema);
    json!({ "schema": { "$ref": location } })
}

/// Rewrites references within the schema, which is now part of a larger document.
fn rebase_references(schema: &mut Value, location: &str) {
    match schema {
        Value::Array(items) => items.iter_mut().for_each(|item| rebase_references(item, location)),
        Value::Object(fields) => {
            for (name, value) in fields {
                match value {
                    Value::String(target) if name == "$ref" => {
                        if let Some(inner) = target.strip_prefix('#') {
                            *target = format!("{location}{inner}");
                        }
                    }
                    value => rebase_references(value, location),
                }
            }
        }
        _ => {}
    }
}

fn parameter(name: &str) -> Value {
    json!({ "$ref": format!("#/components/parameters/{name}") })
}

fn answer(name: &str) -> Value {
    json!({ "$ref": format!("#/components/responses/{name}") })
}

fn tag(name: &str, description: &str) -> Value {
    json!({
        "name": name,
        "description": description,
        "externalDocs": { "url": INVOKE_DOCS },
    })
}

fn parameters() -> Value {
    let text = json!({ "type": "string" });
    json!({
        "delay": {
            "name": "delay",
            "in": "query",
            "required": false,
            "description": format!("Delay before the handler starts; see the [documentation]({DELAY_DOCS})"),
            "schema": text,
            "example": "10s",
        },
        "idempotencyKeyHeader": {
            "name": "idempotency-key",
            "in": "header",
            "required": false,
            "description": format!(
                "Requests with the same key run the handler once; see the [documentation]({IDEMPOTENCY_DOCS})"
            ),
            "schema": text,
        },
        "idempotencyKeyPath": {
            "name": "idempotencyKey",
            "in": "path",
            "required": true,
            "description": format!("The key of the earlier request; see the [documentation]({IDEMPOTENCY_DOCS})"),
            "schema": text,
        },
        "key": { "name": "key", "in": "path", "required": true, "schema": text },
    })
}

fn responses() -> Value {
    let error = |description: &str, example: Value| {
        let schema = json!({ "$ref": "#/components/schemas/RestateError" });
        json!({
            "description": description,
            "content": { "application/json": { "schema": schema, "example": example } },
        })
    };
    json!({
        "GenericError": error(
            "The request failed",
            json!({ "code": 500, "message": "Internal server error", "source": "invocation" }),
        ),
        "InvocationNotFoundError": error(
            "The request is unknown, or its retention has ended",
            json!({ "message": "invocation not found", "source": "ingress" }),
        ),
        "InvocationNotReadyError": error(
            "The request has not completed yet",
            json!({ "message": "the invocation exists but has not completed yet", "source": "ingress" }),
        ),
        "Send": {
            "description": "The request was accepted",
            "content": { "application/json": {
                "schema": {
                    "title": "RestateSendResponse",
                    "type": "object",
                    "required": ["invocationId", "status"],
                    "properties": {
                        "invocationId": { "type": "string" },
                        "status": { "type": "string", "enum": ["Accepted", "PreviouslyAccepted"] },
                        "executionTime": {
                            "type": "string",
                            "format": "date-time",
                            "description": "Start time of a delayed request",
                        },
                    },
                    "additionalProperties": false,
                },
                "example": {
                    "invocationId": "inv_1gdJBtdVEcM942bjcDmb1c1khoaJe11Hbz",
                    "status": "Accepted",
                },
            } },
        },
    })
}

fn error_schema() -> Value {
    json!({
        "title": "RestateError",
        "description": "Why a request failed",
        "type": "object",
        "required": ["message", "source"],
        "properties": {
            "code": { "title": "error code", "type": "number" },
            "message": { "title": "Error message", "type": "string" },
            "stacktrace": { "title": "Stacktrace of the error", "type": "string" },
            "metadata": {
                "title": "Additional metadata map",
                "type": "object",
                "additionalProperties": { "type": "string" },
            },
            "source": {
                "title": "Error source",
                "description": "`ingress` for an error of the ingress, with the usual meaning of the HTTP status; \
                    `invocation` for an error that the invocation returned with its own status. Same as the header \
                    x-restate-error-source.",
                "type": "string",
                "enum": ["ingress", "invocation"],
            },
        },
        "additionalProperties": false,
    })
}

#[cfg(test)]
mod tests;
