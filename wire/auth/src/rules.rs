//! Maps principals to user names, as Hadoop's `hadoop.security.auth_to_local` does.

use crate::principal::{NameError, Principal, is_plain};
use regex_lite::{Captures, Regex};
use std::sync::LazyLock;

static RULE: LazyLock<Regex> = LazyLock::new(|| {
    let syntax = concat!(
        r"^(?:DEFAULT|RULE:\[(?<components>\d{1,3}):(?<format>[^\]]*)\](?:\((?<filter>[^)]*)\))?",
        r"(?:s/(?<from>[^/]*)/(?<to>[^/]*)/(?<all>g)?)?)/?(?<lowercase>L)?",
    );
    Regex::new(syntax).expect("the syntax is constant")
});

/// An ordered list of rules. The first one that matches a principal gives its user name.
///
/// * `DEFAULT` maps a principal in the default realm to its first component.
/// * `RULE:[N:FORMAT](FILTER)s/FROM/TO/g/L` applies to principals with `N` components. It expands
///   `$0` (the realm), `$1` and `$2` in `FORMAT`, requires all of the result to match `FILTER`, and
///   replaces the first match of `FROM` (with `g`, every match). `L` converts the name to lowercase.
///   Everything after the brackets is optional.
#[derive(Clone, Debug)]
pub struct NameRules {
    rules: Vec<Rule>,
    default_realm: String,
    qualified_names: bool,
}

#[derive(Clone, Debug)]
enum Rule {
    Default,
    Rewrite(Rewrite),
}

#[derive(Clone, Debug)]
struct Rewrite {
    components: usize,
    format: Template,
    filter: Option<Regex>,
    substitution: Option<(Regex, Template)>,
    replace_all: bool,
    lowercase: bool,
}

impl NameRules {
    /// Parses rules. Each string may hold several, separated by whitespace.
    ///
    /// # Errors
    /// Fails if a rule is malformed or uses lookaround, which is not supported.
    pub fn parse(texts: &[String], default_realm: &str) -> Result<Self, NameError> {
        let mut rules = Vec::new();
        for text in texts {
            let mut rest = text.trim();
            while !rest.is_empty() {
                let invalid = |reason| NameError::Rule {
                    rule: rest.to_owned(),
                    reason,
                };
                let expected =
                    || invalid("expected DEFAULT or RULE:[N:FORMAT](FILTER)s/FROM/TO/".into());
                let parts = RULE.captures(rest).ok_or_else(expected)?;
                rules.push(Rule::new(&parts).map_err(invalid)?);
                rest = rest[parts[0].len()..].trim_start();
            }
        }
        Ok(Self {
            rules,
            default_realm: default_realm.to_owned(),
            qualified_names: false,
        })
    }

    /// Sets whether `user@domain` is a user name, be it a rule's result or a principal that matches
    /// no rule. Unlike Hadoop's `MIT` mechanism, this never allows a slash, which would put one
    /// user's home directory inside another's.
    #[must_use]
    pub fn with_qualified_names(mut self, allowed: bool) -> Self {
        self.qualified_names = allowed;
        self
    }

    fn is_user_name(&self, name: &str) -> bool {
        let parts = if self.qualified_names { 2 } else { 1 };
        name.splitn(parts, '@').all(is_plain)
    }

    /// Returns the realm that `DEFAULT` applies to.
    #[must_use]
    pub fn default_realm(&self) -> &str {
        &self.default_realm
    }

    /// Returns the user name for a principal. A plain user name maps to itself.
    ///
    /// # Errors
    /// Fails if the name is malformed or anonymous, or if no rule turns it into a user name.
    pub fn user_name(&self, name: &str) -> Result<String, NameError> {
        let principal = Principal::parse(name)?;
        match (principal.primary(), principal.instance(), principal.realm()) {
            (_, None, None) => return Ok(name.to_owned()),
            ("WELLKNOWN", Some("ANONYMOUS"), _) => return Err(NameError::Anonymous),
            _ => {}
        }
        let result = self.rules.iter().find_map(|rule| match rule {
            Rule::Default => (principal.realm() == Some(&self.default_realm))
                .then(|| principal.primary().to_owned()),
            Rule::Rewrite(rewrite) => rewrite.apply(&principal),
        });
        match result {
            Some(user) if self.is_user_name(&user) => Ok(user),
            Some(result) => Err(NameError::NotAUser {
                principal: name.to_owned(),
                result,
            }),
            None if self.is_user_name(name) => Ok(name.to_owned()),
            None => Err(NameError::NoRule(name.to_owned())),
        }
    }
}

impl Rule {
    fn new(parts: &Captures<'_>) -> Result<Self, String> {
        let part = |name| parts.name(name).map(|part| part.as_str());
        let Some(components) = part("components") else {
            return Ok(Self::Default);
        };
        let components = components.parse().expect("three digits fit");
        let compile = |pattern: String| Regex::new(&pattern).map_err(|error| error.to_string());
        let filter = part("filter").map(|filter| compile(format!("^(?:{})$", unquote(filter))));
        let substitution = part("from").map(|from| {
            let from = compile(unquote(from))?;
            Template::parse(&parts["to"], from.captures_len() - 1).map(|to| (from, to))
        });
        Ok(Self::Rewrite(Rewrite {
            components,
            format: Template::parse(&parts["format"], components)?,
            filter: filter.transpose()?,
            substitution: substitution.transpose()?,
            replace_all: part("all").is_some(),
            lowercase: part("lowercase").is_some(),
        }))
    }
}

impl Rewrite {
    fn apply(&self, principal: &Principal) -> Option<String> {
        if self.components != 1 + usize::from(principal.instance().is_some()) {
            return None;
        }
        let parts = [
            principal.realm(),
            Some(principal.primary()),
            principal.instance(),
        ];
        let mut name = self.format.expand(|index| parts[index]);
        if self
            .filter
            .as_ref()
            .is_some_and(|filter| !filter.is_match(&name))
        {
            return None;
        }
        if let Some((from, to)) = &self.substitution {
            let replace =
                |groups: &Captures<'_>| to.expand(|index| Some(groups.get(index)?.as_str()));
            let limit = if self.replace_all { usize::MAX } else { 1 };
            name = from.replacen(&name, limit, replace).into_owned();
        }
        Some(if self.lowercase {
            name.to_lowercase()
        } else {
            name
        })
    }
}

/// Rewrites Java's `\Q...\E` quotations, which cluster managers put around realm names.
fn unquote(pattern: &str) -> String {
    let (mut result, mut rest) = (String::new(), pattern);
    while let Some((before, after)) = rest.split_once(r"\Q") {
        let literal;
        (literal, rest) = after.split_once(r"\E").unwrap_or((after, ""));
        result.extend([before, &regex_lite::escape(literal)]);
    }
    result + rest
}

/// Text with references from `$0` to `$9`. A backslash escapes the next character.
#[derive(Clone, Debug)]
struct Template(Vec<Piece>);

#[derive(Clone, Copy, Debug)]
enum Piece {
    Literal(char),
    Reference(usize),
}

impl Template {
    fn parse(text: &str, reference_max: usize) -> Result<Self, String> {
        let (mut pieces, mut chars) = (Vec::new(), text.chars());
        while let Some(char) = chars.next() {
            pieces.push(match char {
                '\\' => Piece::Literal(chars.next().unwrap_or(char)),
                '$' => match chars.next().and_then(|digit| digit.to_digit(10)) {
                    Some(index) if index as usize <= reference_max => {
                        Piece::Reference(index as usize)
                    }
                    _ => return Err(format!("`{text}` can only refer to $0 to ${reference_max}")),
                },
                _ => Piece::Literal(char),
            });
        }
        Ok(Self(pieces))
    }

    fn expand<'a>(&self, value: impl Fn(usize) -> Option<&'a str>) -> String {
        let mut text = String::new();
        for piece in &self.0 {
            match *piece {
                Piece::Literal(char) => text.push(char),
                Piece::Reference(index) => text.extend(value(index)),
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<NameRules, NameError> {
        NameRules::parse(&[text.to_owned()], "HOME.ORG")
    }

    #[test]
    fn first_matching_rule_gives_the_user() {
        let rules = parse(
            r"RULE:[2:$1@$0]([nd]n@HOME.ORG)s/.*/hdfs/
              RULE:[1:$1@$0](.*@\QAD.CORP\E$)s/@\QAD.CORP\E$///L
              RULE:[2:$1;$2](.*;admin)s/(.*);admin/$1_admin/
              RULE:[1:$1@$0](.*@DOTS)s/\.|@DOTS//g
              RULE:[1:$1@$0](.*@KEPT)
              DEFAULT",
        )
        .unwrap();
        for (principal, user) in [
            ("nn/host@HOME.ORG", Some("hdfs")),
            ("ann/host@HOME.ORG", Some("ann")),
            ("Ann@AD.CORP", Some("ann")),
            ("ann/admin@HOME.ORG", Some("ann_admin")),
            ("a.n.n@DOTS", Some("ann")),
            ("ann", Some("ann")),
            ("ann@ADxCORP", None),
            ("ann@KEPT", None),
            ("hdfs/x@ANY.REALM", None),
            ("nn/x@HOME.ORG.EVIL", None),
            ("hdfs/x", None),
            ("hdfs/x/y@HOME.ORG", None),
            (r"hdfs\@HOME.ORG@EVIL", None),
            (r"hdfs\/x@HOME.ORG", None),
            ("WELLKNOWN/ANONYMOUS@HOME.ORG", None),
        ] {
            assert_eq!(
                rules.user_name(principal).ok().as_deref(),
                user,
                "{principal}"
            );
        }
    }

    #[test]
    fn invalid_rules_are_rejected() {
        for rule in [
            "default",
            "RULE:[1:$2]",
            "RULE:[1:$1](a",
            "RULE:[1:$1]([)",
            "RULE:[1:$1]s/a/$1/",
            "RULE:[1:$1]s/a/b",
        ] {
            assert!(matches!(parse(rule), Err(NameError::Rule { .. })), "{rule}");
        }
    }

    #[test]
    fn qualified_names_keep_realms_apart() {
        let rules = parse("RULE:[1:$1@$0](.*@AD.CORP)/L DEFAULT")
            .unwrap()
            .with_qualified_names(true);
        for (principal, user) in [
            ("Ann@AD.CORP", Some("ann@ad.corp")),
            ("ann@ad.corp", Some("ann@ad.corp")),
            ("1001@HOME.ORG", Some("1001")),
            ("hdfs@OTHER", Some("hdfs@OTHER")),
            ("hdfs/x@OTHER", None),
            (r"ann\@ad.corp@HOME.ORG", None),
        ] {
            assert_eq!(
                rules.user_name(principal).ok().as_deref(),
                user,
                "{principal}"
            );
        }
    }
}
