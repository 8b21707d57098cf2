//! Formats caller contexts for the audit log and for traces.

use super::event::put_escaped;
use hadal_config::config::Audit;
use hadal_proto::client::CallerContext;

/// How much of a caller context is recorded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ContextLimits {
    /// In characters, after escaping.
    text: usize,
    /// In bytes, before escaping.
    signature: usize,
}

impl ContextLimits {
    /// Returns `None` if caller contexts are turned off.
    #[must_use]
    pub fn new(settings: &Audit) -> Option<Self> {
        settings.caller_context.then_some(Self {
            text: settings.caller_context_max_size,
            signature: settings.caller_context_signature_max_size,
        })
    }

    /// Returns `CONTEXT[:SIGNATURE]`, escaped so that it cannot end a field or a line.
    pub(crate) fn format(self, context: &CallerContext) -> String {
        let (text, signature) = (context.text(), context.signature());
        let mut field = String::with_capacity(text.len().min(self.text));
        for letter in text.chars() {
            let end = field.len();
            put_escaped(&mut field, letter.encode_utf8(&mut [0; 4]));
            if field.len() > self.text {
                // Half an escape could make a parser swallow the separator after it.
                field.truncate(end);
                break;
            }
        }
        if (1..=self.signature).contains(&signature.len()) {
            field.push(':');
            put_escaped(&mut field, &String::from_utf8_lossy(signature));
        }
        field
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contexts_are_escaped_and_limited() {
        let limits = ContextLimits {
            text: 8,
            signature: 3,
        };
        for (text, signature, expected) in [
            ("job", "", "job"),
            ("123456789", "sig", "12345678:sig"),
            ("job", "long", "job"),
            ("a\tb\n", "\r\n", r"a\tb\n:\r\n"),
            ("1234567\n", "", "1234567"),
            ("\u{2028}\u{2028}", "", r"\u2028"),
        ] {
            let context = CallerContext::new(text.as_bytes(), signature.as_bytes());
            assert_eq!(limits.format(&context.unwrap()), expected);
        }
    }
}
