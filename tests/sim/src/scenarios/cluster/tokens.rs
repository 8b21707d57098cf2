//! The `tokens` scenario: delegation tokens under random faults and frequent key rotation (P14).
//!
//! The client plays a NameNode's front end, so the scenario needs no KDC.

use super::access_keys::{AccessKeys, Expected};
use super::audit::Audit;
use super::check::HEAL_LIMIT;
use super::images::{self, Images};
use super::nodes::{Cluster, Dfs, Settings};
use super::tempo::Intervals;
use super::{FAULTS, blackout, namenodes, world_of};
use crate::daemons;
use crate::nemesis::{Fault, Nemesis, repair_all};
use crate::planted::built_in;
use crate::report::{Counters, Invariant, Violation};
use crate::rng::{Rng, Stream};
use crate::scenario::{Run, Scenario};
use crate::world::Handle;
use hadal_client_core::{ClientError, DelegationToken, TokenIdentifier};
use hadal_proto::JavaException;
use hadal_proto::client::{HadoopProtocol, Login, ProxiedClient, ProxiedUser};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// The owner and renewer of all tokens.
const USER: &str = "ann";
const KEY_INTERVAL_MS: u64 = 5_000;
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The `tokens` scenario.
pub(crate) struct Tokens;

impl Scenario for Tokens {
    fn name(&self) -> &'static str {
        "tokens"
    }

    fn planted(&self) -> &'static [&'static str] {
        built_in(&[
            "forget-cancellations-on-replay",
            "drop-token-keys-early",
            "forget-revocations-on-replay",
        ])
    }

    fn floors(&self) -> &'static [&'static str] {
        &[
            "GetDelegationToken",
            "RenewDelegationToken",
            "CancelDelegationToken",
            "VerifyDelegationToken",
            "cancelled tokens refused",
            "CreateAccessKey",
            "CreateRestrictedKey",
            "RevokeAccessKey",
            "revoked keys refused",
            "tokens issued with a later key",
        ]
    }

    fn run(&self, run: &mut Run<'_>) -> Result<Counters, Violation> {
        let world = world_of(run);
        let mut rng = world.rng(Stream::Faults, 1);
        let images = Images::from_rng(&mut rng);
        let settings = Settings {
            tune_namenode: |config| {
                config.namesystem.kerberos = true;
                config.namesystem.tokens.key_interval_ms = KEY_INTERVAL_MS;
            },
            ..Settings::new(images.clone(), Intervals::from_rng(run, &mut rng))
        };
        let cluster = Cluster::start(&world, &mut rng, namenodes(run), &settings);
        let phase = Rc::new(Cell::new(Phase::Starting));
        let workload = Workload::new(&world, &cluster).run(Rc::clone(&phase));
        world.spawn_on(cluster.auditor, "token workload", workload);
        if !heal_until(&world, &cluster, || phase.get() == Phase::Faults) {
            return run.finish(&world);
        }

        let end = world.now() + run.duration;
        // Expiry follows the wall clock, so a jump of several years rightly ends every token.
        let mut faults = FAULTS.to_vec();
        faults.retain(|fault| *fault != Fault::WallJump);
        let bystanders = [cluster.admin, cluster.auditor];
        let nemesis = Nemesis::swarm(&world, &cluster.daemons(), &bystanders, &faults);
        world.spawn("nemesis", nemesis.run(end));
        blackout::start(&world, &cluster, rng.fork(), end);
        let audit = Audit::new(world.handle(), Rc::default(), &cluster.journalnodes);
        let audit = Rc::new(RefCell::new(audit));
        images::start(&world, &cluster, &images, &audit, rng.fork(), end);
        world.run_for(run.duration + POLL_INTERVAL);

        phase.set(Phase::FinalCheck);
        heal_until(&world, &cluster, || phase.get() == Phase::Done);
        run.finish(&world)
    }
}

/// Runs the world without faults. Returns `false` if an invariant is violated before `is_done`.
pub(super) fn heal_until(world: &Handle, cluster: &Cluster, is_done: impl Fn() -> bool) -> bool {
    let deadline = world.now() + HEAL_LIMIT;
    while world.violation().is_none() {
        // A daemon can still exit because of an earlier fault.
        repair_all(world, &cluster.daemons());
        if world.run_until(POLL_INTERVAL, &is_done) {
            return true;
        }
        if world.now() >= deadline {
            let statuses = cluster.statuses(world);
            let message = format!("calls still fail after {HEAL_LIMIT:?}: {statuses}");
            world.violate(Invariant::P7, message);
        }
    }
    false
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Starting,
    Faults,
    FinalCheck,
    Done,
}

struct Workload {
    world: Handle,
    /// Calls on behalf of a user who has a Kerberos ticket.
    user: Dfs,
    /// Calls on the front end's own behalf.
    front_end: Dfs,
    rng: Rng,
    tokens: Vec<(DelegationToken, Expected)>,
    access_keys: AccessKeys,
}

impl Workload {
    fn new(world: &Handle, cluster: &Cluster) -> Self {
        let connect = |client| {
            let mut options = daemons::client_options(0..cluster.namenodes.len());
            options.proxied = Some(ProxiedUser {
                name: USER.into(),
                may_be_superuser: false,
                client,
            });
            daemons::connect(&world.env_of(cluster.auditor), options)
        };
        Self {
            world: world.clone(),
            user: connect(Some(ProxiedClient {
                address: [10, 0, 4, 1].into(),
                protocol: HadoopProtocol::Rpc,
                real_user: None,
                login: Login::Kerberos,
                is_redirected: false,
                router: None,
            })),
            front_end: connect(None),
            rng: world.rng(Stream::Workload, 0),
            tokens: Vec::new(),
            access_keys: AccessKeys::new(world, cluster),
        }
    }

    async fn run(mut self, phase: Rc<Cell<Phase>>) {
        while self.tokens.is_empty() {
            self.world.sleep(POLL_INTERVAL).await;
            self.issue().await;
        }
        phase.set(Phase::Faults);
        while phase.get() == Phase::Faults {
            self.step().await;
            self.access_keys.step(&mut self.rng).await;
            let pause = Duration::from_millis(self.rng.range(1, 400));
            self.world.sleep(pause).await;
        }
        for index in 0..self.tokens.len() {
            while !self.verify(index).await {
                self.world.sleep(POLL_INTERVAL).await;
            }
        }
        for index in 0..self.access_keys.count() {
            while !self.access_keys.verify(index).await {
                self.world.sleep(POLL_INTERVAL).await;
            }
        }
        phase.set(Phase::Done);
    }

    async fn step(&mut self) {
        let index = self.rng.below(self.tokens.len() as u64) as usize;
        let token = &self.tokens[index].0;
        match self.rng.below(6) {
            0 | 1 => self.issue().await,
            2 => {
                let outcome = self.user.renew_delegation_token(token).await;
                self.check(index, "RenewDelegationToken", &outcome);
            }
            3 => {
                let outcome = self.user.cancel_delegation_token(token).await;
                let is_answered = self.check(index, "CancelDelegationToken", &outcome);
                let expected = &mut self.tokens[index].1;
                if is_answered {
                    *expected = Expected::Cancelled;
                } else if *expected == Expected::Valid {
                    *expected = Expected::Unknown;
                }
            }
            _ => {
                self.verify(index).await;
            }
        }
    }

    async fn issue(&mut self) {
        let Ok(Some(token)) = self.user.delegation_token(USER).await else {
            return;
        };
        let is_rotated = identifier_of(&token).key > 1;
        self.world.count("GetDelegationToken", 1);
        self.world
            .count("tokens issued with a later key", u64::from(is_rotated));
        self.tokens.push((token, Expected::Valid));
    }

    async fn verify(&mut self, index: usize) -> bool {
        let token = &self.tokens[index].0;
        let outcome = self.front_end.verify_delegation_token(token).await;
        self.check(index, "VerifyDelegationToken", &outcome)
    }

    /// Compares a call's outcome with the model. Returns whether the NameNode judged the token.
    fn check<T>(
        &mut self,
        index: usize,
        call: &'static str,
        outcome: &Result<T, ClientError>,
    ) -> bool {
        let is_accepted = match outcome {
            Ok(_) => true,
            Err(ClientError::Fault(it)) if it.exception == Some(JavaException::InvalidToken) => {
                false
            }
            Err(_) => return false,
        };
        let (token, expected) = &mut self.tokens[index];
        match (*expected, is_accepted) {
            (Expected::Valid | Expected::Unknown, true) => self.world.count(call, 1),
            (Expected::Cancelled | Expected::Unknown, false) => {
                *expected = Expected::Cancelled;
                self.world.count("cancelled tokens refused", 1);
            }
            (Expected::Valid, false) | (Expected::Cancelled, true) => {
                let (id, error) = (identifier_of(token), outcome.as_ref().err());
                let message =
                    format!("({id}) is {expected:?}, but the error of {call} is {error:?}");
                self.world.violate(Invariant::P14, message);
            }
        }
        true
    }
}

fn identifier_of(token: &DelegationToken) -> TokenIdentifier {
    TokenIdentifier::from_hadoop(&token.identifier).expect("the NameNode issues valid identifiers")
}
