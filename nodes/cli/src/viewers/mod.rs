//! What the offline viewers share: their files, and XML.

pub(crate) mod oev;
pub(crate) mod oiv;

use crate::common::console::Console;
use anyhow::{Context, Result};
use clap::Args;
use serde_json::Value;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::PathBuf;

/// Where a viewer reads and writes.
#[derive(Args, Clone, Debug)]
pub(crate) struct ViewerFiles {
    /// File to read
    #[arg(
        short = 'i',
        long = "inputFile",
        alias = "input-file",
        value_name = "FILE"
    )]
    pub(crate) input: PathBuf,
    /// Where to write; standard output by default
    #[arg(
        short = 'o',
        long = "outputFile",
        alias = "output-file",
        value_name = "FILE"
    )]
    pub(crate) output: Option<PathBuf>,
}

impl ViewerFiles {
    /// Calls `write` with the chosen output. What was written before an error remains. The error names the file that
    /// was read.
    pub(crate) fn show(
        &self,
        console: &Console,
        write: impl FnOnce(&mut dyn Write) -> Result<()>,
    ) -> Result<i32> {
        let outcome = match &self.output {
            Some(path) => {
                let file = File::create(path);
                let file = file.with_context(|| format!("cannot write {}", path.display()))?;
                let mut out = BufWriter::new(file);
                let outcome = write(&mut out);
                out.flush()?;
                outcome
            }
            None => {
                let outcome = write(&mut WholeCharacters::new(|text| console.text(text)));
                console.flush();
                outcome
            }
        };
        outcome.with_context(|| self.input.display().to_string())?;
        Ok(0)
    }
}

/// Passes bytes on as text, which the console can mask. A buffered writer may end a piece inside a character.
struct WholeCharacters<F> {
    print: F,
    /// The start of a character whose end is still to come.
    pending: Vec<u8>,
}

impl<F: FnMut(&str)> WholeCharacters<F> {
    fn new(print: F) -> Self {
        let pending = Vec::new();
        Self { print, pending }
    }
}

impl<F: FnMut(&str)> Write for WholeCharacters<F> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.pending.extend_from_slice(bytes);
        let whole = match std::str::from_utf8(&self.pending) {
            Err(error) if error.error_len().is_none() => error.valid_up_to(),
            _ => self.pending.len(),
        };
        (self.print)(&String::from_utf8_lossy(&self.pending[..whole]));
        self.pending.drain(..whole);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// A value as an element, or as several when it is a list; none for null.
pub(crate) fn xml_value(
    out: &mut dyn Write,
    indent: &str,
    name: &str,
    value: &Value,
) -> std::io::Result<()> {
    match value {
        Value::Null => Ok(()),
        Value::Array(values) => values
            .iter()
            .try_for_each(|value| xml_value(out, indent, name, value)),
        Value::Object(values) => {
            writeln!(out, "{indent}<{name}>")?;
            let deeper = format!("{indent}  ");
            for (name, value) in values {
                xml_value(out, &deeper, name, value)?;
            }
            writeln!(out, "{indent}</{name}>")
        }
        Value::String(text) => writeln!(out, "{indent}<{name}>{}</{name}>", escaped(text)),
        other => writeln!(out, "{indent}<{name}>{other}</{name}>"),
    }
}

/// Escapes text for XML. Characters that XML 1.0 cannot represent are written as HDFS's `XMLUtils` does, and as its
/// readers expect: `\ABCD;` with the character's number in hexadecimal. The backslash itself is escaped, too.
pub(crate) fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        let code = u32::from(c);
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            // Other control characters are valid, but a parser or a terminal may change them.
            '\n' | '\r' | '\t' | '\u{7f}'..='\u{9f}' => out.push_str(&format!("&#{code};")),
            '\\' | ..' ' | '\u{fffe}' | '\u{ffff}' => out.push_str(&format!("\\{code:04x};")),
            c => out.push(c),
        }
    }
    out
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::common::console::printable;
    use quick_xml::Reader;
    use quick_xml::events::Event;

    /// The texts of all elements of this name, parsed as XML and then unescaped by HDFS's rule.
    pub(crate) fn texts(xml: &str, name: &str) -> Vec<String> {
        let mut reader = Reader::from_str(xml);
        let (mut texts, mut within) = (Vec::new(), false);
        loop {
            match reader.read_event().expect("XML that parses") {
                Event::Start(start) if start.name().as_ref() == name => {
                    within = true;
                    texts.push(String::new());
                }
                Event::End(_) => within = false,
                Event::Text(text) if within => {
                    let text = text.xml10_content();
                    texts.last_mut().expect("an element").push_str(&text);
                }
                Event::GeneralRef(reference) if within => {
                    let c = match reference.resolve_char_ref().expect("a character") {
                        Some(c) => c,
                        None => match &*reference.xml10_content() {
                            "amp" => '&',
                            "lt" => '<',
                            "gt" => '>',
                            other => panic!("{other} is not defined in XML"),
                        },
                    };
                    texts.last_mut().expect("an element").push(c);
                }
                Event::Eof => break,
                _ => {}
            }
        }
        let is_char = |c: char| matches!(c, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..);
        assert!(texts.iter().all(|text| text.chars().all(is_char)));
        texts.iter().map(|text| unmangled(text)).collect()
    }

    fn unmangled(text: &str) -> String {
        let mut parts = text.split('\\');
        let mut out = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (code, rest) = part.split_once(';').expect("the end of a number");
            assert_eq!(code.len(), 4, "{text}");
            let code = u32::from_str_radix(code, 16).expect("a number");
            out.push(char::from_u32(code).expect("a character"));
            out.push_str(rest);
        }
        out
    }

    #[test]
    fn escape_codes_are_masked_wherever_a_piece_ends() {
        let name = "日本\u{1b}[2J🦀\u{9b}é";
        for piece in 1..=name.len() {
            let mut shown = String::new();
            let mut out = WholeCharacters::new(|text| shown.push_str(&printable(text)));
            for bytes in name.as_bytes().chunks(piece) {
                out.write_all(bytes).expect("written");
            }
            assert_eq!(shown, "日本?[2J🦀?é", "in pieces of {piece}");
        }
    }

    #[test]
    fn every_character_comes_back_from_xml() {
        let all: String = (0..0x1_1000).filter_map(char::from_u32).collect();
        let xml = format!("<a><name>{}</name></a>", escaped(&all));
        assert!(texts(&xml, "name") == [all]);
        assert_eq!(escaped("a\u{1}\\\u{fffe}"), "a\\0001;\\005c;\\fffe;");
    }
}
