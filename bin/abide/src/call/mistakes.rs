//! Says what is wrong with a call that has failed. Start at [`explain`].

use std::time::Duration;

use abide_admin_types::services::{ServiceMetadata, ServiceType};
use abide_input::names::closest;

use crate::failure::Failure;
use crate::server::Server;
use crate::services;

/// The error of the ingress is shown if the admin API does not list the services within this time.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Adds a hint to the failure, or replaces it if the target does not fit the registered services.
pub(super) async fn explain(server: &Server, parts: &[&str], failure: Failure) -> Failure {
    let Failure::Rejected(mut rejection) = failure else {
        return failure;
    };
    if rejection.from_handler {
        rejection.hint =
            rejection.invocation.as_ref().map(|id| format!("run `abide invocations show {id}` to see what happened"));
    } else if matches!(rejection.status, 400 | 404) {
        let listed = tokio::time::timeout(TIMEOUT, services::all(server)).await;
        if let Ok(Ok(listed)) = listed
            && let Some((message, hint)) = mistake(&listed, parts)
        {
            rejection.message = message;
            rejection.hint = Some(hint);
        } else {
            rejection.hint = Some(
                "run `abide services` to see all services, and `abide services show SERVICE` for their inputs"
                    .to_owned(),
            );
        }
    }
    Failure::Rejected(rejection)
}

/// The message and the hint for a target that no service has.
fn mistake(services: &[ServiceMetadata], parts: &[&str]) -> Option<(String, String)> {
    let (name, key, handler) = match *parts {
        [name, handler] => (name, None, handler),
        [name, key, handler] => (name, Some(key), handler),
        _ => return None,
    };
    let Some(service) = services.iter().find(|service| service.name == name) else {
        let hint = match closest(name, services.iter().map(|service| &*service.name)) {
            Some(meant) => format!("did you mean {meant}?"),
            None if services.is_empty() => {
                "no service is registered yet; start yours with `abide dev -- COMMAND`".to_owned()
            }
            None => "run `abide services` to see all services".to_owned(),
        };
        return Some((format!("the service '{name}' does not exist"), hint));
    };
    let handlers: Vec<&str> = service.handlers.iter().map(|handler| &*handler.name).collect();
    let meant = closest(handler, handlers.iter().copied());
    let (message, place) = match (service.ty != ServiceType::Service, key) {
        (true, None) => (format!("{name} needs a key"), "/KEY"),
        (false, Some(_)) => (format!("{name} does not take a key"), ""),
        _ if handlers.contains(&handler) => return None,
        _ => {
            let hint = match meant {
                Some(meant) => format!("did you mean {meant}?"),
                None => format!("use one of: {}", handlers.join(", ")),
            };
            return Some((format!("{name} has no handler '{handler}'"), hint));
        }
    };
    let hint = format!("call {name}{place}/{}", meant.unwrap_or("HANDLER"));
    Some((message, hint))
}

#[cfg(test)]
mod tests {
    use abide_admin_types::services::HandlerMetadata;
    use expect_test::expect;

    use super::*;

    #[test]
    fn a_wrong_target_is_corrected() {
        let handler = |name: &str| HandlerMetadata { name: name.to_owned(), ..HandlerMetadata::default() };
        let service = |name: &str, ty, handlers: &str| ServiceMetadata {
            name: name.to_owned(),
            ty,
            handlers: handlers.split(' ').map(handler).collect(),
            ..ServiceMetadata::default()
        };
        let services = [
            service("Acct", ServiceType::VirtualObject, "get deposit"),
            service("Greeter", ServiceType::Service, "greet"),
        ];
        let targets =
            "Acct/get Acct/ada Greeter/ada/greet acct/ada/get Shop/buy Acct/ada/Deposit Acct/ada/x Acct/ada/get";
        let lines = targets.split(' ').map(|target| {
            let parts: Vec<&str> = target.split('/').collect();
            let found = mistake(&services, &parts).map(|(message, hint)| message + "; " + &hint);
            format!("{target}: {}\n", found.as_deref().unwrap_or("correct"))
        });
        expect![[r#"
            Acct/get: Acct needs a key; call Acct/KEY/get
            Acct/ada: Acct needs a key; call Acct/KEY/HANDLER
            Greeter/ada/greet: Greeter does not take a key; call Greeter/greet
            acct/ada/get: the service 'acct' does not exist; did you mean Acct?
            Shop/buy: the service 'Shop' does not exist; run `abide services` to see all services
            Acct/ada/Deposit: Acct has no handler 'Deposit'; did you mean deposit?
            Acct/ada/x: Acct has no handler 'x'; use one of: get, deposit
            Acct/ada/get: correct
        "#]]
        .assert_eq(&lines.collect::<String>());
    }
}
