//! Random requests under random policies. `HADAL_SEED` repeats a run.

use crate::{compile, outcome};
use hadal_ranger::{Access, PolicySet, Request};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::process::Command;
use std::{env, fmt, fs};
use test_support::Rng;

const USERS: &[&str] = &["a", "ab", "bob", "é"];
const GROUPS: &[&str] = &["staff", "ops", "bob"];
const ROLES: &[&str] = &["r1", "r2", "r3"];
/// Few and overlapping, so that near misses are common.
const NAMES: &[&str] = &[
    "a", "a", "b", "ab", "aa", "A", "bob", "é", "語", "🐟", "\\", "$}",
];
const PLACEHOLDERS: &[&str] = &["*", "*", "*", "?", "?", "{USER}", "{OWNER}"];

fn rng() -> Rng {
    env::var("HADAL_SEED").map_or_else(|_| Rng::fresh(), |it| Rng::new(it.parse().unwrap()))
}

fn several<T>(
    rng: &mut Rng,
    min: usize,
    max: usize,
    mut make: impl FnMut(&mut Rng) -> T,
) -> Vec<T> {
    (0..min + rng.index(max - min + 1))
        .map(|_| make(rng))
        .collect()
}

fn subset(rng: &mut Rng, common: &[&str], rare: &[&str]) -> Vec<String> {
    let odds = common
        .iter()
        .map(|it| (it, 4))
        .chain(rare.iter().map(|it| (it, 10)));
    odds.filter(|(_, odds)| rng.chance(1, *odds))
        .map(|(it, _)| (*it).to_owned())
        .collect()
}

fn pattern(rng: &mut Rng) -> String {
    let piece = |rng: &mut Rng| {
        let pieces = if rng.chance(2, 5) {
            PLACEHOLDERS
        } else {
            NAMES
        };
        let separator = if rng.chance(1, 2) { "/" } else { "" };
        format!("{}{separator}", rng.one_of(pieces))
    };
    let text = several(rng, 1, 5, piece).concat();
    match rng.below(10) {
        0 => text,
        1 => format!("/{text}"),
        _ => format!("/{}", text.trim_end_matches('/')),
    }
}

fn resource(rng: &mut Rng) -> Value {
    json!({"path": {
        "values": several(rng, 1, 3, pattern),
        "isRecursive": rng.chance(1, 2),
        "isExcludes": rng.chance(1, 15),
    }})
}

fn item(rng: &mut Rng) -> Value {
    let access = |rng: &mut Rng| json!({"type": rng.one_of(&Access::ALL).to_string(), "isAllowed": rng.chance(9, 10)});
    json!({
        "accesses": several(rng, 0, 4, access),
        "users": subset(rng, USERS, &["{USER}", "{OWNER}"]),
        "groups": subset(rng, GROUPS, &["public"]),
        "roles": subset(rng, &[], ROLES),
    })
}

fn policy_set(rng: &mut Rng) -> Value {
    let (mut id, most) = (0, *rng.one_of(&[3, 10, 30, 100]));
    let policies = several(rng, 1, most, |rng| {
        id += 1;
        json!({
            "id": id,
            "name": format!("p{id}"),
            "isEnabled": rng.chance(9, 10),
            "isAuditEnabled": rng.chance(1, 2),
            "isDenyAllElse": rng.chance(1, 10),
            "policyPriority": u8::from(rng.chance(1, 4)),
            "resources": resource(rng),
            "additionalResources": several(rng, 0, 1, resource),
            "policyItems": several(rng, 0, 3, item),
            "allowExceptions": several(rng, 0, 1, item),
            "denyPolicyItems": several(rng, 0, 1, item),
            "denyExceptions": several(rng, 0, 1, item),
        })
    });
    let members = |names: Vec<String>| Value::from_iter(names.iter().map(|it| json!({"name": it})));
    let roles = Value::from_iter(ROLES.iter().map(|name| {
        json!({
            "name": name,
            "isEnabled": rng.chance(9, 10),
            "users": members(subset(rng, USERS, &["{USER}"])),
            "groups": members(subset(rng, GROUPS, &["public"])),
            "roles": members(subset(rng, ROLES, &[])),
        })
    }));
    json!({
        "serviceName": "lake",
        "policyVersion": 1,
        "roleVersion": 1,
        "policies": policies,
        "rangerRoles": roles,
        "serviceConfig": {
            "ranger.plugin.super.users": subset(rng, &[], &["nobody", "bob"]).join(", "),
            "ranger.plugin.super.groups": subset(rng, &[], &["ops", "public"]).join(","),
        },
    })
}

/// An owned [`Request`]. `Display` prints the line that the Java program reads.
struct Question {
    user: &'static str,
    groups: Vec<String>,
    path: String,
    owner: Option<&'static str>,
    access: Access,
}

impl Question {
    fn new(rng: &mut Rng) -> Self {
        let name = |rng: &mut Rng| several(rng, 1, 2, |rng| *rng.one_of(NAMES)).concat();
        let depth_min = usize::from(rng.chance(9, 10));
        Self {
            user: USERS[rng.index(USERS.len())],
            groups: subset(rng, GROUPS, &[]),
            path: format!("/{}", several(rng, depth_min, 4, name).join("/")),
            owner: USERS.get(rng.index(USERS.len() + 1)).copied(),
            access: *rng.one_of(&Access::ALL),
        }
    }

    fn request(&self) -> Request<'_> {
        Request {
            user: self.user,
            groups: &self.groups,
            path: &self.path,
            owner: self.owner,
            access: self.access,
        }
    }
}

impl fmt::Display for Question {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            user, path, access, ..
        } = self;
        let (groups, owner) = (self.groups.join(","), self.owner.unwrap_or(""));
        write!(f, "{user} {groups} {access} {path} {owner}")
    }
}

#[test]
fn indexes_and_shortcuts_miss_no_policy() {
    let rng = &mut rng();
    for _ in 0..100 {
        let mut json = policy_set(rng);
        json["serviceConfig"].take();
        let (set, policies) = (compile(&json), json["policies"].take());
        let singles = Vec::from_iter(policies.as_array().unwrap().iter().map(|policy| {
            json["policies"] = json!([policy]);
            (policy["policyPriority"].as_u64(), compile(&json))
        }));
        for question in several(rng, 200, 200, Question::new) {
            let request = question.request();
            let (verdict, id) = outcome(set.decide(&request));
            let separate = singles
                .iter()
                .map(|(priority, it)| (priority, outcome(it.decide(&request))));
            // The last maximum wins, which is the one with the lowest ID.
            let strongest = separate.rev().max_by_key(|&(priority, (verdict, id))| {
                (id.is_some(), priority, verdict == "deny")
            });
            assert_eq!((verdict, id), strongest.unwrap().1, "{question} {policies}");

            let denial = set.denial(&request).map(|it| it.id());
            assert_eq!(denial, id.filter(|_| verdict == "deny"));
            let Some(id) = denial.filter(|_| request.path != "/") else {
                continue;
            };
            for (end, _) in request.path.match_indices('/') {
                let above = &request.path[..end.max(1)];
                for set in [&set, &singles[id as usize - 1].1] {
                    let is_found = set.may_deny_below(request.user, request.groups, above);
                    assert!(is_found, "{above} {question} {policies}");
                }
            }
        }
    }
}

/// Runs the Java program in `tests/reference`, and returns its output.
fn ask_ranger(input: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in [
        ("pom.xml", include_str!("../reference/pom.xml")),
        ("Verdicts.java", include_str!("../reference/Verdicts.java")),
        ("input", input),
    ] {
        fs::write(dir.path().join(name), text).unwrap();
    }
    for (program, arguments) in [
        (
            "mvn",
            "-q -B dependency:copy-dependencies -DoutputDirectory=jars",
        ),
        (
            "java",
            "-XX:TieredStopAtLevel=1 -cp jars/* Verdicts.java input output",
        ),
    ] {
        let status = Command::new(program)
            .args(arguments.split(' '))
            .current_dir(&dir)
            .status();
        assert!(status.expect(program).success(), "{program} failed");
    }
    fs::read_to_string(dir.path().join("output")).unwrap()
}

#[test]
#[ignore = "needs Java and Maven; run `.ci/full ranger_engine`"]
fn verdicts_are_those_of_rangers_engine() {
    let rounds = several(&mut rng(), 400, 400, |rng| {
        (policy_set(rng), several(rng, 250, 250, Question::new))
    });
    let mut input = Vec::new();
    for (json, questions) in &rounds {
        input.push(json.to_string());
        input.extend(questions.iter().map(Question::to_string));
    }
    let output = ask_ranger(&input.join("\n"));
    let (mut answers, mut counts) = (output.lines(), BTreeMap::new());
    for (json, questions) in &rounds {
        let reserialized = PolicySet::parse(answers.next().unwrap().as_bytes()).unwrap();
        let sets = [compile(json), reserialized];
        for question in questions {
            let expected = answers.next().unwrap();
            for set in &sets {
                let (verdict, id) = outcome(set.decide(&question.request()));
                assert_eq!(verdict, expected, "{question}, policy {id:?} of {json}");
            }
            *counts.entry(expected).or_insert(0) += 1;
        }
    }
    println!("{counts:?}");
    assert!(counts.len() == 3 && counts.values().all(|it| *it > 10_000));
}
