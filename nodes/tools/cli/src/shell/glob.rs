//! Hadoop-style glob patterns: `*`, `?`, `[a-c]`, `[^x]`, `{one,two}`, and `\` to escape a
//! character.

/// Returns whether a path contains a pattern.
pub(crate) fn is_pattern(path: &str) -> bool {
    let mut escaped = false;
    path.chars().any(|c| {
        let literal = is_escaped(&mut escaped, c);
        !literal && matches!(c, '*' | '?' | '[' | '{')
    })
}

/// Returns whether `c` is escaped by a backslash, and updates `escaped` for the next character.
fn is_escaped(escaped: &mut bool, c: char) -> bool {
    let was_escaped = *escaped;
    *escaped = c == '\\' && !was_escaped;
    was_escaped
}

/// Removes the backslash escapes from a path.
pub(crate) fn unescape(path: &str) -> String {
    let mut out = String::with_capacity(path.len());
    let mut chars = path.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => out.extend(chars.next()),
            _ => out.push(c),
        }
    }
    out
}

/// Expands the brace groups that contain a `/`. Groups within a single path component are handled
/// by [`Pattern`] instead, so that their matches are returned in directory order.
pub(crate) fn expand_braces(path: &str) -> Result<Vec<String>, String> {
    let mut from = 0;
    while let Some((open, close)) = find_braces(path, from)? {
        let inside = &path[open + 1..close];
        if !inside.contains('/') {
            from = close;
            continue;
        }
        let mut all = Vec::new();
        for choice in split_alternatives(inside) {
            all.extend(expand_braces(&format!(
                "{}{choice}{}",
                &path[..open],
                &path[close + 1..]
            ))?);
        }
        return Ok(all);
    }
    Ok(vec![path.to_owned()])
}

/// Finds the next outermost pair of braces, starting at `from`.
fn find_braces(path: &str, from: usize) -> Result<Option<(usize, usize)>, String> {
    let (mut depth, mut open, mut escaped) = (0, 0, false);
    for (at, c) in path.char_indices() {
        if is_escaped(&mut escaped, c) || at < from {
            continue;
        }
        match c {
            '{' => {
                if depth == 0 {
                    open = at;
                }
                depth += 1;
            }
            '}' if depth > 0 => {
                depth -= 1;
                if depth == 0 {
                    return Ok(Some((open, at)));
                }
            }
            _ => {}
        }
    }
    match depth {
        0 => Ok(None),
        _ => Err(format!(
            "Unclosed group near index {} of {path}",
            path.len()
        )),
    }
}

/// Splits the text inside a pair of braces at its top-level commas.
fn split_alternatives(inside: &str) -> Vec<&str> {
    let (mut depth, mut start, mut escaped) = (0, 0, false);
    let mut all = Vec::new();
    for (at, c) in inside.char_indices() {
        if is_escaped(&mut escaped, c) {
            continue;
        }
        match c {
            '{' => depth += 1,
            '}' => depth -= 1,
            ',' if depth == 0 => {
                all.push(&inside[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    all.push(&inside[start..]);
    all
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Token {
    Literal(char),
    Any,
    Star,
    Class {
        negated: bool,
        ranges: Vec<(char, char)>,
    },
}

/// A pattern for a single path component.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Pattern {
    alternatives: Vec<Vec<Token>>,
}

impl Pattern {
    /// Compiles the pattern for one component.
    pub(crate) fn new(component: &str) -> Result<Self, String> {
        let mut pending = vec![component.to_owned()];
        let mut alternatives = Vec::new();
        while let Some(pattern) = pending.pop() {
            match find_braces(&pattern, 0)? {
                Some((open, close)) => {
                    for choice in split_alternatives(&pattern[open + 1..close]) {
                        pending.push(format!(
                            "{}{choice}{}",
                            &pattern[..open],
                            &pattern[close + 1..]
                        ));
                    }
                }
                None => alternatives.push(tokens(&pattern)?),
            }
        }
        Ok(Self { alternatives })
    }

    /// Returns whether `name` matches the pattern.
    pub(crate) fn matches(&self, name: &str) -> bool {
        let name: Vec<char> = name.chars().collect();
        self.alternatives
            .iter()
            .any(|tokens| match_tokens(tokens, &name))
    }
}

fn tokens(pattern: &str) -> Result<Vec<Token>, String> {
    let mut tokens = Vec::new();
    let mut chars = pattern.chars().peekable();
    while let Some(c) = chars.next() {
        tokens.push(match c {
            '\\' => Token::Literal(chars.next().unwrap_or('\\')),
            '?' => Token::Any,
            '*' => Token::Star,
            '[' => {
                let negated = chars.next_if(|c| matches!(c, '^' | '!')).is_some();
                let mut ranges = Vec::new();
                loop {
                    let unclosed = || format!("Unclosed character class in {pattern}");
                    let low = match chars.next().ok_or_else(unclosed)? {
                        ']' if !ranges.is_empty() => break,
                        '\\' => chars.next().ok_or_else(unclosed)?,
                        c => c,
                    };
                    let mut lookahead = chars.clone();
                    let high = match (lookahead.next(), lookahead.next()) {
                        (Some('-'), Some(high)) if high != ']' => {
                            chars = lookahead;
                            high
                        }
                        _ => low,
                    };
                    ranges.push((low, high));
                }
                Token::Class { negated, ranges }
            }
            c => Token::Literal(c),
        });
    }
    Ok(tokens)
}

/// Matches greedily with a single backtrack point. The running time is linear in practice and never
/// exponential.
fn match_tokens(tokens: &[Token], name: &[char]) -> bool {
    let (mut t, mut n) = (0, 0);
    let mut backtrack: Option<(usize, usize)> = None;
    while n < name.len() {
        let is_match = match tokens.get(t) {
            Some(Token::Star) => {
                backtrack = Some((t + 1, n));
                t += 1;
                continue;
            }
            Some(Token::Any) => true,
            Some(Token::Literal(c)) => *c == name[n],
            Some(Token::Class { negated, ranges }) => {
                let inside = ranges
                    .iter()
                    .any(|(low, high)| (*low..=*high).contains(&name[n]));
                inside != *negated
            }
            None => false,
        };
        if is_match {
            t += 1;
            n += 1;
        } else if let Some((token, at)) = &mut backtrack {
            *at += 1;
            (t, n) = (*token, *at);
        } else {
            return false;
        }
    }
    tokens[t..].iter().all(|token| *token == Token::Star)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_like_hadoop() {
        for (pattern, matching, non_matching) in [
            ("*", vec!["", "a", ".x"], vec![]),
            ("a*b*c", vec!["abc", "aXbYc", "abbcc"], vec!["ab", "abcd"]),
            ("?x", vec!["ax", "üx"], vec!["x", "aax"]),
            ("[a-c]1", vec!["a1", "c1"], vec!["d1", "1"]),
            ("[^a-c]1", vec!["d1"], vec!["a1"]),
            ("[!a]", vec!["b"], vec!["a"]),
            ("[]-]", vec!["]", "-"], vec!["a"]),
            ("{a,b*}.txt", vec!["a.txt", "bcd.txt"], vec!["c.txt", "{a"]),
            ("x{1,{2,3}}", vec!["x1", "x2", "x3"], vec!["x", "x12"]),
            ("a\\*b", vec!["a*b"], vec!["axb"]),
            ("part-0000[0-3]", vec!["part-00002"], vec!["part-00004"]),
        ] {
            let compiled = Pattern::new(pattern).unwrap();
            for name in matching {
                assert!(compiled.matches(name), "{pattern} should match {name}");
            }
            for name in non_matching {
                assert!(!compiled.matches(name), "{pattern} should not match {name}");
            }
        }
    }

    #[test]
    fn many_stars_do_not_take_exponential_time() {
        let pattern = Pattern::new(&"*a".repeat(40)).unwrap();
        assert!(!pattern.matches(&"a".repeat(39)));
        assert!(!pattern.matches(&format!("{}b", "a".repeat(200))));
        assert!(pattern.matches(&"a".repeat(200)));
    }

    #[test]
    fn unclosed_patterns_are_errors() {
        assert!(Pattern::new("[a").is_err());
        assert!(Pattern::new("{a,b").is_err());
        assert!(expand_braces("/x/{a/b").is_err());
    }

    #[test]
    fn braces_containing_slashes_are_expanded() {
        assert_eq!(
            expand_braces("/{a/b,c}/{d,e}").unwrap(),
            ["/a/b/{d,e}", "/c/{d,e}"]
        );
        assert_eq!(
            expand_braces("/{d,e}/{f/g,h}").unwrap(),
            ["/{d,e}/f/g", "/{d,e}/h"]
        );
    }

    #[test]
    fn escapes_make_patterns_literal() {
        assert!(is_pattern("/a/*") && is_pattern("/{a,b}") && is_pattern("/[x]"));
        assert!(!is_pattern("/a\\*b") && !is_pattern("/plain"));
        assert_eq!(unescape("/a\\*b\\\\"), "/a*b\\");
    }
}
