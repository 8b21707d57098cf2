//! HDFS's XML format for user-defined policies. The NameNode validates the policies themselves.

use anyhow::{Context, Result, ensure};
use hadal_proto::erasure::PolicySpec;
use roxmltree::{Document, Node, ParsingOptions};

/// Returns the child element that has one of these names.
fn child<'a, 'input>(parent: Node<'a, 'input>, names: &[&str]) -> Result<Node<'a, 'input>> {
    let found = parent
        .children()
        .find(|it| names.contains(&it.tag_name().name()));
    found.with_context(|| format!("<{}> has no <{}>", parent.tag_name().name(), names[0]))
}

fn text(parent: Node<'_, '_>, names: &[&str]) -> Result<String> {
    let parts = child(parent, names)?.children().filter(Node::is_text);
    let text: String = parts.filter_map(|it| it.text()).collect();
    Ok(text.trim().into())
}

fn number(parent: Node<'_, '_>, names: &[&str]) -> Result<u32> {
    let (element, text) = (names[0], text(parent, names)?);
    let number = text.parse::<u32>().ok();
    number.with_context(|| format!("<{element}> must be a positive integer, but is `{text}'"))
}

/// Returns the distinct policies that a file defines.
pub(super) fn parse(xml: &str) -> Result<Vec<PolicySpec>> {
    let options = ParsingOptions {
        allow_dtd: true,
        ..ParsingOptions::default()
    };
    let document = Document::parse_with_options(xml.trim_start(), options)?;
    let root = document.root_element();
    let version = number(root, &["layoutversion"])?;
    ensure!(version == 1, "<layoutversion> must be 1, but is {version}");
    let (schemas, policies) = (child(root, &["schemas"])?, child(root, &["policies"])?);
    let mut specs = Vec::new();
    for policy in policies.children().filter(|it| it.has_tag_name("policy")) {
        let id = text(policy, &["schema"])?;
        let schema = schemas
            .children()
            .rfind(|it| it.attribute("id") == Some(id.as_str()));
        let schema = schema.with_context(|| format!("no <schema> has the ID `{id}'"))?;
        let spec = PolicySpec {
            codec: text(schema, &["codec"])?,
            data: number(schema, &["k", "numDataUnits"])?,
            parity: number(schema, &["m", "numParityUnits"])?,
            cell_size: number(policy, &["cellsize"])?,
        };
        if !specs.contains(&spec) {
            specs.push(spec);
        }
    }
    Ok(specs)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"<?xml version="1.0"?>
        <!-- A license. -->
        <configuration>
          <layoutversion>1</layoutversion>
          <schemas>
            <schema id="wide"><codec>rs</codec><k> 12 </k><m>4</m><options> </options></schema>
          </schemas>
          <policies>
            <policy> <!-- Small cells. --> <schema>wide</schema><cellsize>2048</cellsize></policy>
            <policy><schema>wide</schema><cellsize>2048</cellsize></policy>
          </policies>
        </configuration>"#;

    #[test]
    fn each_policy_is_read_once() {
        let expected = PolicySpec {
            codec: "rs".into(),
            data: 12,
            parity: 4,
            cell_size: 2048,
        };
        assert_eq!(parse(FILE).unwrap(), [expected]);
    }

    #[test]
    fn errors_name_the_mistake() {
        for (from, to, part) in [
            (">1<", ">2<", "<layoutversion>"),
            (">wide<", ">narrow<", "`narrow'"),
            ("2048", "2k", "<cellsize>"),
        ] {
            let error = parse(&FILE.replace(from, to)).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
    }
}
