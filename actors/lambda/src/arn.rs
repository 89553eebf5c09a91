//! Validates the ARNs of functions and roles.

use abide_remote::function::InvokeError;

use crate::first_line;

/// Maximum length of an ARN, as in IAM.
const ARN_BYTES_MAX: usize = 2_048;

/// The ARN of a function's version or alias.
#[derive(Debug)]
pub(crate) struct FunctionArn {
    pub(crate) text: String,
    pub(crate) region: String,
    /// The domain of the services in the ARN's partition.
    domain: &'static str,
}

impl FunctionArn {
    pub(crate) fn parse(text: &str) -> Result<Self, InvokeError> {
        let invalid = |reason: &str| {
            let example = "arn:aws:lambda:eu-west-1:123456789012:function:cart:7";
            let text = first_line(text);
            InvokeError::Invalid(format!("`{text}` is not the ARN of a Lambda function, such as `{example}`: {reason}"))
        };
        let parts: Vec<_> = text.split(':').collect();
        let ["arn", partition, "lambda", region, account, "function", name, ref rest @ ..] = parts[..] else {
            return Err(invalid("it has another form"));
        };
        let [qualifier] = rest else { return Err(invalid("it must end with a version, an alias or `$LATEST`")) };
        let domain = match partition {
            "aws" | "aws-us-gov" => "amazonaws.com",
            "aws-cn" => "amazonaws.com.cn",
            "aws-eusc" => "amazonaws.eu",
            _ => return Err(invalid("the partition is unknown")),
        };
        if !is_region(region) {
            return Err(invalid("the region is invalid"));
        }
        let has_valid_names = is_word(name, "-_.") && is_word(qualifier, "-_.$");
        if !is_account(account) || !has_valid_names || text.len() > ARN_BYTES_MAX {
            return Err(invalid("the account, the name or the version is invalid"));
        }
        Ok(Self { text: text.to_owned(), region: region.to_owned(), domain })
    }

    /// Returns the URL of Lambda in the function's region.
    pub(crate) fn service_url(&self) -> String {
        format!("https://lambda.{}.{}", self.region, self.domain)
    }
}

/// Checks that `role` is the ARN of a role that matches a pattern in `allowed`.
pub(crate) fn check_role(role: &str, allowed: &[String]) -> Result<(), InvokeError> {
    let invalid = |reason: &str| Err(InvokeError::Invalid(format!("the role `{}` {reason}", first_line(role))));
    let parts: Vec<_> = role.split(':').collect();
    let is_role = matches!(parts[..], ["arn", partition, "iam", "", account, name]
        if is_word(partition, "-") && is_account(account) && name.starts_with("role/") && is_word(name, "/+=,.@_-"));
    if !is_role || role.len() > ARN_BYTES_MAX {
        return invalid("is not an ARN such as `arn:aws:iam::123456789012:role/invoker`");
    }
    let is_match =
        |pattern: &String| pattern.strip_suffix('*').map_or(pattern == role, |start| role.starts_with(start));
    if allowed.iter().any(is_match) { Ok(()) } else { invalid("is not in this node's `lambda.roles`") }
}

/// The region becomes part of a host name. A looser rule would admit `s3-us-west-2`, whose hosts are anybody's buckets.
fn is_region(text: &str) -> bool {
    let parts: Vec<_> = text.split('-').collect();
    let Some((number, words)) = parts.split_last() else { return false };
    let is_letters = |word: &&str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase());
    words.len() >= 2 && words.iter().all(is_letters) && is_digits(number)
}

fn is_account(text: &str) -> bool {
    text.len() == 12 && is_digits(text)
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_word(text: &str, punctuation: &str) -> bool {
    !text.is_empty() && text.chars().all(|letter| letter.is_ascii_alphanumeric() || punctuation.contains(letter))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn function_arn_selects_the_host_of_its_region() {
        let url = |text: &str| FunctionArn::parse(text).map(|arn| arn.service_url()).ok();
        let china = url("arn:aws-cn:lambda:cn-north-1:123456789012:function:cart:$LATEST");
        assert_eq!(china.as_deref(), Some("https://lambda.cn-north-1.amazonaws.com.cn"));
        for region in ["", "s3", "s3-us-west-2", "compute-1", "example.com/eu-west-1"] {
            assert_eq!(url(&format!("arn:aws:lambda:{region}:123456789012:function:cart:1")), None, "{region}");
        }
        for end in ["cart", "cart:", "cart:1:2", "c/art:1", "cärt:1", ":1"] {
            assert_eq!(url(&format!("arn:aws:lambda:eu-west-1:123456789012:function:{end}")), None, "{end}");
        }
    }

    #[test]
    fn role_must_match_a_pattern() {
        let role = "arn:aws:iam::123456789012:role/team/a";
        let allows = |pattern: &str| check_role(role, &[pattern.to_owned()]).is_ok();
        assert!(allows("*") && allows(role) && allows("arn:aws:iam::123456789012:role/team/*"));
        assert!(!allows("arn:aws:iam::123456789012:role/team/") && !allows(""));
        assert!(check_role(role, &[]).is_err());
        assert!(check_role("arn:aws:iam::123456789012:user/a", &["*".to_owned()]).is_err());
    }
}
