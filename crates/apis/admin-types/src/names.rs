//! Enumerations that a later server can extend.

/// Declares enumerations with the text of each variant. An unknown text becomes `Other`, which the schema does not
/// list.
macro_rules! names {
    ($($(#[doc = $doc:literal])* $name:ident { $($variant:ident = $text:literal),+ $(,)? })*) => {$(
        $(#[doc = $doc])*
        #[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        pub enum $name {
            $(#[serde(rename = $text)] $variant,)+
            #[serde(untagged)]
            Other(String),
        }

        impl $name {
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$variant => $text,)+
                    Self::Other(text) => text,
                }
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self::Other(String::new())
            }
        }

        impl utoipa::PartialSchema for $name {
            fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::Schema> {
                let lines: &[&str] = &[$($doc.trim()),*];
                utoipa::openapi::ObjectBuilder::new()
                    .schema_type(utoipa::openapi::Type::String)
                    .description((!lines.is_empty()).then(|| lines.join("\n")))
                    .enum_values(Some([$($text),+]))
                    .into()
            }
        }

        impl utoipa::ToSchema for $name {}
    )*};
}

pub(crate) use names;

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use serde_json::json;

    use crate::waiting::Advice;

    #[test]
    fn a_name_of_a_later_version_is_kept() {
        let texts = json!(["start-service", "wait"]);
        let names: Vec<Advice> = serde_json::from_value(texts.clone()).unwrap();
        assert_eq!(names, [Advice::StartService, Advice::Other("wait".into())]);
        assert_eq!(json!(names), texts);
    }
}
