//! The registry: deployments, their services and handlers with their settings, Kafka subscriptions,
//! and limits.
//!
//! [`Schema`] is an immutable value, stored as one JSON document in the metadata plane. Every
//! change is a pure function that returns a new schema. Requests use [`ResolvedHandler`], which has
//! the defaults of the server applied. Start at [`Schema::resolve`].

mod declared;
mod deployment;
mod document;
mod evidence;
mod function;
mod id_token;
mod json_schema;
mod judgement;
mod kafka;
mod limits;
mod losses;
mod notes;
pub mod oauth;
mod object_state;
mod offers;
mod pauses;
mod payload;
mod ramp;
mod register;
mod release;
mod requests;
mod resolved;
mod routing;
mod schema;
mod settings;
mod side_effects;
mod streams;
mod subscriptions;
mod traffic;
mod tunables;

pub use abide_input::Rate;
pub use declared::Declared;
pub use deployment::{Deployment, Handler, HttpVersion, ProtocolType, ServiceDefinition, ServiceRevision};
pub use document::DocumentError;
pub use evidence::{Comparison, Evidence, RampCounts, Side};
pub use function::{FunctionArn, FunctionArnError};
pub use id_token::IdToken;
pub use json_schema::JsonSchema;
pub use judgement::Judgement;
pub use kafka::{BROKERS, KafkaCluster, KafkaProperties, Subscription, masked_property};
pub use limits::{
    Limits, Pattern, PatternError, PauseMark, Precondition, PreconditionFailed, Rule, RuleBook, RuleBookError,
    RuleChange, RuleIntent, SubjectKind,
};
pub use losses::{Loss, losses};
pub use notes::Note;
pub use object_state::{StateExpiry, StateLimits};
pub use payload::{ContentTypeRule, ContentTypeRuleError, InputError, InputRule, InputRules, OutputRule};
pub use ramp::{Ramp, RampPlan};
pub use register::{
    Discovered, RegisterError, RegisterOptions, Registered, ServiceChanges, UpdateDeploymentError, UpdateServiceError,
    declared_version, register, update_deployment, update_service,
};
pub use release::{TrafficError, advance_ramp, can_roll_back, promote, register_standby, roll_back, start_ramp};
pub use requests::{RequestSettings, Streaming};
pub use resolved::{ResolveError, ResolvedHandler, ServiceView};
pub use routing::Caller;
pub use schema::Schema;
pub use settings::{
    Defaults, EagerState, HandlerSettings, OnMaxAttempts, Overrides, Retention, RetryOverrides, RetryPolicy,
};
pub use side_effects::{caveats, side_effects};
pub use streams::StreamSettings;
pub use subscriptions::{KafkaClusterError, SubscriptionError};
pub use traffic::{Release, ReleaseKind};
