//! HDFS's XML format for user-defined policies. The NameNode validates the policies themselves.

use anyhow::{Context, Result, ensure};
use hadal_proto::erasure::PolicySpec;
use serde::Deserialize;

#[derive(Deserialize)]
struct Configuration {
    layoutversion: String,
    schemas: Schemas,
    policies: Policies,
}

#[derive(Deserialize)]
struct Schemas {
    #[serde(default)]
    schema: Vec<Schema>,
}

#[derive(Deserialize)]
struct Schema {
    #[serde(rename = "@id")]
    id: String,
    codec: String,
    #[serde(alias = "numDataUnits")]
    k: String,
    #[serde(alias = "numParityUnits")]
    m: String,
}

#[derive(Deserialize)]
struct Policies {
    #[serde(default)]
    policy: Vec<Policy>,
}

#[derive(Deserialize)]
struct Policy {
    schema: String,
    cellsize: String,
}

fn number(element: &str, text: &str) -> Result<u32> {
    let number = text.trim().parse::<u32>().ok();
    number.with_context(|| format!("<{element}> must be a positive integer, but is `{text}'"))
}

/// Returns the distinct policies that a file defines.
pub(super) fn parse(xml: &str) -> Result<Vec<PolicySpec>> {
    let file: Configuration = quick_xml::de::from_str(xml)?;
    let version = number("layoutversion", &file.layoutversion)?;
    ensure!(version == 1, "<layoutversion> must be 1, but is {version}");
    let mut specs = Vec::new();
    for policy in &file.policies.policy {
        let id = policy.schema.trim();
        let schema = file.schemas.schema.iter().rfind(|schema| schema.id == id);
        let schema = schema.with_context(|| format!("no <schema> has the ID `{id}'"))?;
        let spec = PolicySpec {
            codec: schema.codec.trim().into(),
            data: number("k", &schema.k)?,
            parity: number("m", &schema.m)?,
            cell_size: number("cellsize", &policy.cellsize)?,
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
