//! Kerberos principal names.

use std::fmt;

/// A problem with a principal or with the rules that map principals to users.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NameError {
    /// The text is not a principal.
    #[error("{0:?} is not a Kerberos principal of the form NAME[/HOST][@REALM]")]
    Malformed(String),
    /// No rule matches the principal.
    #[error("no rule in security.auth_to_local matches {0}")]
    NoRule(String),
    /// A rule's result is empty or still looks like a principal.
    #[error("security.auth_to_local maps {principal} to {result:?}, which is not a user name")]
    NotAUser {
        /// The rule's input.
        principal: String,
        /// The rule's output.
        result: String,
    },
    /// The principal is the one that a KDC gives to clients without credentials (RFC 8062).
    #[error("anonymous tickets are not accepted")]
    Anonymous,
    /// A rule cannot be parsed.
    #[error("invalid rule `{rule}` in security.auth_to_local: {reason}")]
    Rule {
        /// The text from the start of the rule.
        rule: String,
        /// What is wrong with the rule.
        reason: String,
    },
}

/// A name of the form `primary[/instance][@REALM]`. As in Hadoop, there is no third component.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Principal {
    primary: String,
    instance: Option<String>,
    realm: Option<String>,
}

impl Principal {
    /// Parses a name.
    ///
    /// # Errors
    /// Fails if a part is empty or contains a separator, an escape or a control character.
    pub fn parse(text: &str) -> Result<Self, NameError> {
        fn split(text: &str, separator: char) -> (&str, Option<&str>) {
            text.split_once(separator)
                .map_or((text, None), |(head, tail)| (head, Some(tail)))
        }
        let (name, realm) = split(text, '@');
        let (primary, instance) = split(name, '/');
        if ![Some(primary), instance, realm]
            .into_iter()
            .flatten()
            .all(is_plain)
        {
            return Err(NameError::Malformed(text.to_owned()));
        }
        Ok(Self {
            primary: primary.to_owned(),
            instance: instance.map(str::to_owned),
            realm: realm.map(str::to_owned),
        })
    }

    /// Parses a name, replacing the instance `_HOST` with `host` in lowercase.
    ///
    /// # Errors
    /// Fails for the same reasons as [`Self::parse`].
    pub fn for_host(pattern: &str, host: &str) -> Result<Self, NameError> {
        let mut principal = Self::parse(pattern)?;
        if principal.instance() == Some("_HOST") {
            principal.instance = Some(host.to_lowercase());
        }
        Ok(principal)
    }

    /// Adds `realm` if the name has none.
    #[must_use]
    pub fn or_realm(mut self, realm: &str) -> Self {
        self.realm.get_or_insert_with(|| realm.to_owned());
        self
    }

    /// Returns the first component, which names a user or a service.
    #[must_use]
    pub fn primary(&self) -> &str {
        &self.primary
    }

    /// Returns the second component, which for a service is a host name.
    #[must_use]
    pub fn instance(&self) -> Option<&str> {
        self.instance.as_deref()
    }

    /// Returns the realm, without the `@`.
    #[must_use]
    pub fn realm(&self) -> Option<&str> {
        self.realm.as_deref()
    }
}

/// Returns whether `part` can be a user name or one part of a principal. Backslashes are excluded
/// because Kerberos uses them to escape separators: `a\/b` has only one component.
pub(crate) fn is_plain(part: &str) -> bool {
    !part.is_empty() && !part.contains(|c: char| c.is_control() || matches!(c, '/' | '@' | '\\'))
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.primary)?;
        if let Some(instance) = &self.instance {
            write!(f, "/{instance}")?;
        }
        if let Some(realm) = &self.realm {
            write!(f, "@{realm}")?;
        }
        Ok(())
    }
}
