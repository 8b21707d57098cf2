//! Random requests under random policies. `HADAL_SEED` repeats a run.

use crate::{compile, outcome};
use chrono::DateTime;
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
const TAGS: &[&str] = &["PII", "pii", "EXPIRES_ON"];
const ZONES: &[&str] = &[
    "",
    "UTC",
    "Europe/Berlin",
    "America/St_Johns",
    "Australia/Sydney",
    "Etc/GMT+5",
    "IST",
    "PST",
];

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

/// Returns a half hour in January or July. Ranger is an hour off near a clock change.
fn time_ms(rng: &mut Rng) -> i64 {
    let day = *rng.one_of(&[20_100, 20_280]);
    (day * 48 + rng.below(72) as i64) * 1_800_000
}

fn date(rng: &mut Rng, format: &str) -> Option<String> {
    let time = DateTime::from_timestamp_millis(time_ms(rng)).unwrap();
    rng.chance(4, 5).then(|| time.format(format).to_string())
}

fn periods(rng: &mut Rng) -> Vec<Value> {
    let most = *rng.one_of(&[0, 2]);
    several(rng, 0, most, |rng| {
        let [start, end] = [(); 2].map(|()| date(rng, "%Y/%m/%d %H:%M:%S"));
        json!({"startTime": start, "endTime": end, "timeZone": rng.one_of(ZONES)})
    })
}

fn conditions(rng: &mut Rng, by_tag: bool) -> Vec<Value> {
    let count = usize::from(by_tag && rng.chance(1, 4));
    several(rng, count, count, |rng| {
        let value = rng.one_of(&["yes", "True", "NO", "false"]);
        json!({"type": "accessed-after-expiry", "values": [value]})
    })
}

fn tag(rng: &mut Rng) -> Value {
    let format = *rng.one_of(&["%Y/%m/%d", "%Y/%-m/%-d %H:%M", "%Y-%m-%dT%H:%M:%S.001Z"]);
    json!({
        "type": rng.one_of(TAGS),
        "isEnabled": rng.chance(9, 10),
        "attributes": Value::from_iter(date(rng, format).map(|it| ("expiry_date", it))),
        "validityPeriods": periods(rng),
        "options": {"TAG_VALIDITY_PERIODS": json!(periods(rng)).to_string()},
    })
}

fn item(rng: &mut Rng, by_tag: bool) -> Value {
    let access = |rng: &mut Rng| {
        let service = if by_tag {
            *rng.one_of(&["hdfs:", "hdfs:", "hbase:", ""])
        } else {
            ""
        };
        let name = format!("{service}{}", rng.one_of(&Access::ALL));
        json!({"type": name, "isAllowed": rng.chance(9, 10)})
    };
    json!({
        "accesses": several(rng, 0, 4, access),
        "users": subset(rng, USERS, &["{USER}", "{OWNER}"]),
        "groups": subset(rng, GROUPS, &["public"]),
        "roles": subset(rng, &[], ROLES),
        "conditions": conditions(rng, by_tag),
    })
}

fn policy(rng: &mut Rng, id: usize, by_tag: bool) -> Value {
    let item = |rng: &mut Rng| item(rng, by_tag);
    let resource = |rng: &mut Rng| match by_tag {
        true => json!({"tag": {"values": [rng.one_of(TAGS)]}}),
        false => resource(rng),
    };
    json!({
        "id": id,
        "name": format!("p{id}"),
        "isEnabled": rng.chance(9, 10),
        "isAuditEnabled": rng.chance(1, 2),
        "isDenyAllElse": rng.chance(1, 10),
        "policyPriority": u8::from(rng.chance(1, 4)),
        "validitySchedules": periods(rng),
        "conditions": conditions(rng, by_tag),
        "resources": resource(rng),
        "additionalResources": several(rng, 0, 1, resource),
        "policyItems": several(rng, 0, 3, item),
        "allowExceptions": several(rng, 0, 1, item),
        "denyPolicyItems": several(rng, 0, 1, item),
        "denyExceptions": several(rng, 0, 1, item),
    })
}

/// IDs count from 1, and those of the tag policies come last.
fn policy_set(rng: &mut Rng) -> Value {
    let most = *rng.one_of(&[3, 10, 30, 100]);
    let count = 1 + rng.index(most);
    let policies = Vec::from_iter((1..=count).map(|id| policy(rng, id, false)));
    let by_tag = Vec::from_iter((1..rng.index(10)).map(|it| policy(rng, count + it, true)));
    let tags = Value::from_iter((0..6).map(|id| (id.to_string(), tag(rng))));
    let tagged =
        Value::from_iter((0..12).map(|id| json!({"id": id, "resourceElements": resource(rng)})));
    let links = Value::from_iter(
        (0..12).map(|id| (id.to_string(), several(rng, 0, 3, |rng| rng.below(7)))),
    );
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
        "tagPolicies": {"serviceName": "tags", "policyVersion": 1, "policies": by_tag},
        "tagVersion": 1,
        "tags": tags,
        "serviceResources": tagged,
        "resourceToTagIds": links,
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
    time_ms: i64,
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
            time_ms: time_ms(rng) + rng.one_of(&[-1, 0, 1]),
        }
    }

    fn request(&self) -> Request<'_> {
        Request {
            user: self.user,
            groups: &self.groups,
            path: &self.path,
            owner: self.owner,
            access: self.access,
            time_ms: self.time_ms,
        }
    }
}

impl fmt::Display for Question {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            user,
            path,
            access,
            time_ms,
            ..
        } = self;
        let (groups, owner) = (self.groups.join(","), self.owner.unwrap_or(""));
        write!(f, "{user} {groups} {access} {path} {time_ms} {owner}")
    }
}

#[test]
fn indexes_and_shortcuts_miss_no_policy() {
    let rng = &mut rng();
    for _ in 0..100 {
        let mut json = policy_set(rng);
        json["serviceConfig"].take();
        let (set, policies) = (compile(&json), json.clone());
        let mut singles = Vec::new();
        json["tagPolicies"]["policies"].take();
        for list in ["/policies", "/tagPolicies/policies"] {
            json["policies"] = json!([]);
            for policy in policies.pointer(list).unwrap().as_array().unwrap() {
                *json.pointer_mut(list).unwrap() = json!([policy]);
                singles.push((policy["policyPriority"].as_u64(), compile(&json)));
            }
        }
        for question in several(rng, 200, 200, Question::new) {
            let request = question.request();
            let (verdict, id) = outcome(set.decide(&request));
            let strongest = |singles: &[(Option<u64>, PolicySet)]| {
                let separate = singles
                    .iter()
                    .map(|(priority, it)| (*priority, outcome(it.decide(&request))));
                // The last maximum wins, which is the one with the lowest ID.
                let found = separate.rev().max_by_key(|&(priority, (verdict, id))| {
                    (id.is_some(), priority, verdict == "deny")
                });
                found.map(|it| it.1)
            };
            let expected = match (strongest(&singles), verdict) {
                // Only a tag policy's deny can withstand an override.
                (Some(("allow", _)), "deny") => {
                    strongest(&singles[policies["policies"].as_array().unwrap().len()..])
                }
                (overall, _) => overall,
            };
            assert_eq!(Some((verdict, id)), expected, "{question} {policies}");

            let time_ms = time_ms(rng);
            let is_same = outcome(set.decide(&Request { time_ms, ..request })) == (verdict, id);
            assert!(is_same || set.changes_between(request.time_ms, time_ms));

            let denial = set.denial(&request).map(|it| it.id());
            assert_eq!(denial, id.filter(|_| verdict == "deny"));
            let Some(id) = denial.filter(|_| request.path != "/") else {
                continue;
            };
            for (end, _) in request.path.match_indices('/') {
                let above = &request.path[..end.max(1)];
                for set in [&set, &singles[id as usize - 1].1] {
                    let is_found =
                        set.may_deny_below(request.user, request.groups, above, request.time_ms);
                    assert!(is_found, "{above} {question} {policies}");
                }
            }
        }
    }
}

/// Replaces random parts with unsupported ones that could mean the same.
fn obscure(rng: &mut Rng, json: &mut Value) {
    let fields = match json {
        Value::Array(values) => return values.iter_mut().for_each(|it| obscure(rng, it)),
        Value::Object(fields) => fields,
        _ => return,
    };
    let is_item = fields.contains_key("accesses");
    for (key, value) in fields {
        if rng.chance(19, 20) {
            obscure(rng, value);
            continue;
        }
        match key.as_str() {
            "conditions" => *value = json!([{"type": "expression"}]),
            "validitySchedules" | "validityPeriods" => *value = json!([{"recurrences": [{}]}]),
            "timeZone" | "startTime" | "endTime" | "expiry_date" => *value = json!("unknown"),
            "accesses" => *value = json!([{"type": "unknown"}]),
            "roles" if is_item => *value = json!(["unknown"]),
            "values" => {
                let start = String::from_iter(value[0].as_str().unwrap().chars().take(2));
                value[0] = json!(start + "${{rest}}");
            }
            _ => {}
        }
    }
}

#[test]
fn unsupported_features_never_widen_access() {
    let rng = &mut rng();
    for _ in 0..100 {
        let mut json = policy_set(rng);
        let exact = compile(&json);
        assert_eq!(exact.unsupported(), []);
        obscure(rng, &mut json);
        let mut text = json.to_string().into_bytes();
        if rng.chance(1, 5) {
            text.extend(PolicySet::UNKNOWN_TAGS);
        }
        let cautious = PolicySet::parse(&text).unwrap();
        for question in several(rng, 200, 200, Question::new) {
            match [&exact, &cautious].map(|it| outcome(it.decide(&question.request())).0) {
                [before, after] if before == after => {}
                ["allow", _] | [_, "deny"] => assert_ne!(cautious.unsupported(), []),
                verdicts => panic!("{verdicts:?} for {question} under {json}"),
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
            "-XX:TieredStopAtLevel=1 -Duser.timezone=GMT -cp jars/* Verdicts.java input output",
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

/// Returns the documented reason why policy `id` denies a request that Ranger does not.
fn reason_to_deny(
    json: &Value,
    id: i64,
    request: &Request<'_>,
    expected: &str,
) -> Option<&'static str> {
    let by_tag = json["tagPolicies"]["policies"].as_array().unwrap();
    let denier = by_tag.iter().find(|it| it["id"] == id);
    if denier.is_some_and(|it| {
        it["isDenyAllElse"] == true
            && it["isAuditEnabled"] == false
            && !it.to_string().contains("hdfs:")
    }) {
        return Some("stricter: Ranger drops the tag policy");
    }
    let mut tags_only = json.clone();
    let by_path = std::mem::replace(&mut tags_only["policies"], json!([]));
    let has_override = by_path
        .as_array()?
        .iter()
        .any(|it| it["policyPriority"] == 1);
    let (_, tag_policy) = outcome(compile(&tags_only).decide(request));
    (expected == "allow" && has_override && tag_policy.is_some()).then_some(match denier {
        Some(_) => "stricter: the override is uncertain",
        None => "stricter: Ranger misses a deny",
    })
}

fn check_default_installation(json: &str) {
    assert!(json.contains("EXPIRES_ON") && json.contains("hdfs:read"));
    let set = PolicySet::parse(json.as_bytes()).unwrap();
    assert_eq!(set.unsupported(), []);
    assert!(set.len() == 2 && set.warnings().is_empty());
    for question in several(&mut Rng::new(0), 100, 100, Question::new) {
        let expected = if question.user == "bob" {
            "allow"
        } else {
            "undecided"
        };
        assert_eq!(outcome(set.decide(&question.request())).0, expected);
    }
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
    answers
        .by_ref()
        .take(2)
        .for_each(check_default_installation);
    for (json, questions) in &rounds {
        let reserialized = PolicySet::parse(answers.next().unwrap().as_bytes()).unwrap();
        let sets = [compile(json), reserialized];
        assert!(sets.iter().all(|it| it.unsupported().is_empty()));
        for question in questions {
            let (request, expected) = (question.request(), answers.next().unwrap());
            let [found, again] = sets.each_ref().map(|it| outcome(it.decide(&request)));
            assert_eq!(found, again, "{question} under {json}");
            let kind = match found {
                (verdict, _) if verdict == expected => Some(verdict),
                ("deny", Some(id)) => reason_to_deny(json, id, &request, expected),
                _ => None,
            };
            let Some(kind) = kind else {
                panic!("{found:?} instead of {expected} for {question} under {json}");
            };
            *counts.entry(kind).or_insert(0) += 1;
        }
    }
    println!("{counts:?}");
    let equal = ["allow", "deny", "undecided"].map(|it| counts[it]);
    assert!(equal.iter().all(|it| *it > 10_000) && equal.iter().sum::<u32>() > 96_000);
}
