//! Tests for access keys.

use crate::support::{World, chmod, client_call, config, info, mkdirs, reload, root, standby_call};
use hadal_namesystem::{Caller, NamesystemConfig};
use hadal_proto::FaultClass::{self, AccessDenied, InvalidArgument, NotFound, QuotaExceeded};
use hadal_proto::access_key::{AccessKey, AccessKeyId};
use hadal_proto::client::{ClientCall, Login, ProxiedUser, Request, Response};

type Outcome = Result<Response, FaultClass>;

fn user(name: &str) -> Caller {
    Caller::user(name, &[])
}

fn create(user: &str) -> Request {
    let (user, comment) = (user.into(), "backups".into());
    Request::CreateAccessKey { user, comment }
}

fn list(user: Option<&str>, from: AccessKeyId) -> Request {
    let user = user.map(Into::into);
    Request::ListAccessKeys { user, from }
}

fn revoke(key: &AccessKey) -> Request {
    Request::RevokeAccessKey { id: key.info.id }
}

fn submit(world: &mut World, caller: &Caller, call: ClientCall) -> Outcome {
    let bits = world.ns.applied().0;
    world.ns.supply_access_key(|| bits);
    world.submit(caller, 0, call);
    world.pump();
    let outcome = world.answer(0).unwrap();
    outcome.map(|it| it.response).map_err(|it| it.class)
}

fn call(world: &mut World, caller: &Caller, request: Request) -> Outcome {
    let number = world.ns.applied().0;
    submit(world, caller, client_call(7, number, request))
}

#[track_caller]
fn key_in(outcome: Outcome) -> AccessKey {
    match outcome {
        Ok(Response::AccessKey { key }) => *key,
        other => panic!("expected a key, got {other:?}"),
    }
}

fn signed(key: &AccessKey, name: &str, request: Request) -> ClientCall {
    let holder = ProxiedUser::with_access_key(key.info.id, name, [10, 0, 0, 1].into());
    ClientCall {
        proxied: Some(holder),
        ..standby_call(2, 1, request)
    }
}

fn use_key(world: &mut World, key: &AccessKey, name: &str) -> Result<(), FaultClass> {
    submit(world, &user(name), signed(key, name, info("/"))).map(drop)
}

#[test]
fn key_acts_only_for_its_holder_until_it_is_revoked() {
    let (world, ann) = (&mut World::new(), user("ann"));
    world.ok(chmod("/", 0o777));
    let key = key_in(call(world, &ann, create("ann")));
    assert_eq!(use_key(world, &key, "bob"), Err(AccessDenied));
    let mutation = signed(&key, "ann", mkdirs("/a"));
    submit(world, &ann, mutation.clone()).unwrap();

    let stale = &mut World::standby(world.replayed());
    call(world, &ann, revoke(&key)).unwrap();
    assert_eq!(use_key(world, &key, "ann"), Err(AccessDenied));
    assert_eq!(submit(world, &ann, mutation), Err(AccessDenied));
    assert_eq!(use_key(stale, &key, "ann"), Err(FaultClass::Standby));
    assert_eq!(call(world, &ann, revoke(&key)), Err(NotFound));
}

#[test]
fn only_superusers_manage_the_keys_of_others() {
    for permissions_enabled in [true, false] {
        let world = &mut World::with(NamesystemConfig {
            permissions_enabled,
            ..config()
        });
        let key = key_in(call(world, &user("ann"), create("ann")));
        let from = AccessKeyId::default();
        for request in [
            create("ann"),
            list(Some("ann"), from),
            list(None, from),
            revoke(&key),
        ] {
            assert_eq!(
                call(world, &user("eve"), request.clone()),
                Err(AccessDenied)
            );
            call(world, &root(), request).unwrap();
        }
        for name in [config().superuser.as_str(), "", "a\nb"] {
            assert_eq!(call(world, &root(), create(name)), Err(InvalidArgument));
        }
    }
}

#[test]
fn relayed_calls_cannot_manage_keys_even_as_retries() {
    let (world, ann) = (&mut World::new(), user("ann"));
    let key = key_in(submit(world, &ann, client_call(2, 1, create("ann"))));
    let id = key.info.id;
    for login in [Login::AccessKey { id }, Login::Simple, Login::Kerberos] {
        for (number, request) in (1..).zip([
            create("ann"),
            create("ann"),
            list(Some("ann"), id),
            revoke(&key),
        ]) {
            let mut call = signed(&key, "ann", request);
            call.call.0 = number;
            call.proxied
                .as_mut()
                .unwrap()
                .client
                .as_mut()
                .unwrap()
                .login = login;
            assert_eq!(submit(world, &ann, call), Err(AccessDenied));
        }
    }
}

#[test]
fn keys_and_revocations_survive_restart_and_failover() {
    let (world, ann) = (&mut World::new(), user("ann"));
    let first = client_call(2, 1, create("ann"));
    let key = key_in(submit(world, &ann, first.clone()));
    let revoked = key_in(call(world, &ann, create("ann")));
    call(world, &ann, revoke(&revoked)).unwrap();
    for other in [reload(&world.ns), world.replayed()] {
        assert_eq!(other.view().digest(), world.ns.view().digest());
        let other = &mut World::standby(other);
        other.activate(2);
        assert_eq!(key_in(submit(other, &ann, first.clone())), key);
        assert_eq!(use_key(other, &key, "ann"), Ok(()));
        assert_eq!(use_key(other, &revoked, "ann"), Err(AccessDenied));
    }
}

#[test]
fn keys_are_bounded_per_user_and_listed_in_pages() {
    let (world, limit) = (&mut World::new(), config().max_access_keys_per_user);
    for number in 0..51 * limit {
        key_in(call(world, &root(), create(&format!("u{}", number % 51))));
    }
    assert_eq!(call(world, &user("u1"), create("u1")), Err(QuotaExceeded));
    for (name, expected) in [(Some("u1"), limit), (Some("u"), 0), (None, 51 * limit)] {
        let (mut count, mut cursor) = (0, Some(AccessKeyId::default()));
        while let Some(from) = cursor {
            let Ok(Response::AccessKeys { keys, next }) = call(world, &root(), list(name, from))
            else {
                panic!("cannot list the keys of {name:?}");
            };
            (count, cursor) = (count + keys.len(), next);
        }
        assert_eq!(count, expected);
    }
}
