//! Names of AWS Lambda functions.

use std::fmt;
use std::str::FromStr;

/// The ARN of a version or an alias of an AWS Lambda function.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FunctionArn(String);

/// Why an ARN cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FunctionArnError {
    /// The ARN does not name a Lambda function.
    #[error("expected `arn:aws:lambda:<region>:<account>:function:<name>:<version>`")]
    Format,
    /// The ARN names a function, but neither a version nor an alias.
    #[error("the version or alias is missing; add `:$LATEST` for the unpublished version")]
    Unqualified,
}

impl FunctionArn {
    /// Whether an address is meant to be an ARN instead of a URI.
    pub fn is_arn(address: &str) -> bool {
        address.starts_with("arn:")
    }

    /// The ARN as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The region in which the function runs.
    pub fn region(&self) -> &str {
        self.0.split(':').nth(3).unwrap_or_default()
    }
}

impl fmt::Display for FunctionArn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for FunctionArn {
    type Err = FunctionArnError;

    fn from_str(text: &str) -> Result<Self, FunctionArnError> {
        // Allow only plain names, because the region becomes a part of the host name to which signed requests are sent.
        let is_name = |part: &str| {
            let valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-_$".contains(&byte);
            !part.is_empty() && part.bytes().all(valid)
        };
        match text.split(':').collect::<Vec<_>>()[..] {
            ["arn", aws, "lambda", region, account, "function", name, version]
                if [aws, region, account, name, version].into_iter().all(is_name) =>
            {
                Ok(Self(text.to_owned()))
            }
            ["arn", _, "lambda", _, _, "function", _] => Err(FunctionArnError::Unqualified),
            _ => Err(FunctionArnError::Format),
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn an_arn_names_a_version_or_alias_of_a_function() {
        let parse = |text: &str| text.parse::<FunctionArn>();
        for version in ["1", "$LATEST", "live"] {
            let text = format!("arn:aws:lambda:eu-central-1:123:function:shop:{version}");
            let arn = parse(&text).unwrap();
            assert_eq!((arn.region(), arn.to_string()), ("eu-central-1", text));
        }
        let unqualified = parse("arn:aws:lambda:eu-central-1:123:function:shop");
        assert_eq!(unqualified, Err(FunctionArnError::Unqualified));
        for invalid in [
            "",
            "arn:aws:iam::123:role/r",
            "arn:aws:lambda:eu-central-1:123:function:shop:1:2",
            "arn:aws:lambda:example.com/:123:function:shop:1",
            "arn:aws:lambda::123:function:shop:1",
        ] {
            assert_eq!(parse(invalid), Err(FunctionArnError::Format), "{invalid}");
        }
    }
}
