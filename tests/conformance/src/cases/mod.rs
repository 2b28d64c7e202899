//! The cases that services with every SDK must pass in every setting.
//!
//! A case is an async function with a [`World`]. Each case uses its own keys, so that cases run concurrently. Cases
//! that stop nodes or services are marked with [`Case::alone`]. [`Case::only`] limits a case to some languages and
//! settings.

mod basics;
mod calls;
mod cancellation;
mod clients;
mod combinators;
mod failures;
mod faults;
mod fuzz;
mod ingress;
mod lifecycle;
mod replays;
mod signals;
mod state;
mod streams;
mod timers;
mod workflows;

use std::pin::Pin;
use std::sync::Arc;

use crate::{Language, Setting, World};

/// The future of a case.
pub(crate) type Running = Pin<Box<dyn Future<Output = ()> + Send>>;

/// An expected behaviour.
#[derive(Clone)]
pub struct Case {
    /// The name, in the form `area: behaviour`.
    pub name: &'static str,
    pub(crate) run: fn(Arc<World>) -> Running,
    pub(crate) applies: fn(Language, Setting) -> Result<(), &'static str>,
    /// Whether the case must run alone.
    pub(crate) alone: bool,
}

/// The result of the final check, which detects nodes that exited or panicked unnoticed.
pub(crate) const HEALTH: Case = Case {
    name: "cluster: no node exited or panicked",
    run: |_| Box::pin(async {}),
    applies: |_, _| Ok(()),
    alone: true,
};

impl Case {
    fn alone(mut self) -> Case {
        self.alone = true;
        self
    }

    fn only(mut self, applies: fn(Language, Setting) -> Result<(), &'static str>) -> Case {
        self.applies = applies;
        self
    }
}

/// Makes cases from their names and async functions with a `World`. Methods of [`Case`] may follow a function.
macro_rules! table {
    ($($name:literal => $function:ident $(.$method:ident($($argument:expr)?))*,)+) => {
        vec![$(
            $crate::cases::Case {
                name: $name,
                run: |world| Box::pin(async move { $function(&world).await }),
                applies: |_, _| Ok(()),
                alone: false,
            }$(.$method($($argument)?))*
        ),+]
    };
}
pub(crate) use table;

/// Selects the SDKs that support named signals.
fn has_signals(language: Language, _: Setting) -> Result<(), &'static str> {
    match language {
        Language::Java => Err("the SDK has no named signals"),
        _ => Ok(()),
    }
}

/// Selects the SDKs that can attach to an invocation.
fn attaches(language: Language, _: Setting) -> Result<(), &'static str> {
    match language {
        Language::Ruby => Err("the SDK cannot attach to an invocation"),
        _ => Ok(()),
    }
}

/// All cases.
pub fn all() -> Vec<Case> {
    [
        basics::cases(),
        state::cases(),
        streams::cases(),
        calls::cases(),
        timers::cases(),
        failures::cases(),
        combinators::cases(),
        signals::cases(),
        workflows::cases(),
        cancellation::cases(),
        ingress::cases(),
        clients::cases(),
        lifecycle::cases(),
        replays::cases(),
        fuzz::cases(),
        faults::cases(),
    ]
    .concat()
}
