//! Parts of OpenAPI documents. `service` describes the ingress routes of one registered service. `parameters` and
//! `responses` have what the descriptions of the routes of this API share.

pub(crate) mod parameters;
pub(crate) mod responses;
pub(crate) mod service;
