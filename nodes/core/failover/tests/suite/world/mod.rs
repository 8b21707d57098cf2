//! A simulated cluster of two NameNodes and three JournalNodes. Each node has its own clock, and
//! the network delays, drops and duplicates messages. The controllers and grantors are the real
//! implementations. The journal is reduced to promised epochs and a count of committed edits.

mod claim;
mod event;

use claim::Claim;
use event::{ClaimId, Event};
use hadal_failover::controller::{CallTag, Jn};
use hadal_failover::{
    Command, CommandId, Condition, Controller, ControllerConfig, Grantor, GrantorConfig, Output,
    SafeMode, StepDownReason, Voter,
};
use hadal_proto::ha;
use hadal_types::{Epoch, HaState, Principal, Role, Tick};
use std::collections::{BTreeMap, VecDeque};
use test_support::Rng;

pub const MS: u64 = 1_000_000;
/// The lease duration in milliseconds. It is longer than the default because the simulated network
/// can delay messages by hundreds of milliseconds.
pub const TTL: u32 = 600;

pub fn names() -> [&'static str; 2] {
    ["nn1", "nn2"]
}

pub fn failover_to(nn: usize, force_active: bool) -> Command {
    let peer = names()[nn].into();
    Command::FailoverTo { peer, force_active }
}

/// Returns the controller configuration for one of the two NameNodes.
pub fn controller_config(nn: usize) -> ControllerConfig {
    let mut config = ControllerConfig::new(
        names()[nn].into(),
        vec![names()[1 - nn].into()],
        (0..3).map(|jn| format!("jn{jn}")).collect(),
    );
    config.lease_ttl_ms = TTL;
    config.renew_interval_ms = u64::from(TTL) / 4;
    config
}

pub fn principal(nn: usize) -> Principal {
    Principal {
        role: Role::Namenode,
        name: names()[nn].into(),
    }
}

/// A clock with its own rate and offset.
#[derive(Clone, Copy)]
struct Clock {
    offset: u64,
    /// The clock's speed, where 1000 is real time.
    rate: u64,
}

impl Clock {
    fn local(self, real: u64) -> Tick {
        Tick(self.offset + real / 1000 * self.rate)
    }

    /// Returns the earliest real time at which this clock reads `local`.
    fn real(self, local: Tick) -> u64 {
        let elapsed = local.0.saturating_sub(self.offset);
        (elapsed.div_ceil(self.rate)).saturating_mul(1000)
    }
}

/// The state of a NameNode's simulated driver.
#[derive(Clone, Default)]
struct Driver {
    /// The claim in progress.
    claim: Option<Claim>,
    claims: u64,
    /// Whether the driver has been told to stop but has not confirmed yet.
    resigning: bool,
    /// The last edit that the driver applied.
    applied: u64,
    /// The epoch that the driver is writing in.
    writes: Option<Epoch>,
}

struct Namenode {
    clock: Clock,
    controller: Option<Controller>,
    driver: Driver,
    process: u64,
    starts: u64,
    paused_until: u64,
    parked: VecDeque<Event>,
    /// When the queued timer event fires. Tracked to avoid queuing duplicate timer events.
    timer: u64,
}

struct Journalnode {
    clock: Clock,
    grantor: Grantor,
    promised: u64,
    promised_to: (usize, u64, u64),
    /// Whether each NameNode can reach this node.
    reachable: [bool; 2],
}

/// The simulated network conditions.
#[derive(Clone, Copy)]
pub struct NetworkConditions {
    /// The percentage of messages that are dropped. `repeat` is the percentage that are duplicated.
    pub loss: u64,
    pub repeat: u64,
    /// The maximum delay for most messages, in milliseconds. One in eight uses `long_delay_ms`
    /// instead.
    pub delay_ms: u64,
    pub long_delay_ms: u64,
}

impl NetworkConditions {
    pub const HEALTHY: Self = Self {
        loss: 0,
        repeat: 0,
        delay_ms: 4,
        long_delay_ms: 4,
    };
    pub const STORM: Self = Self {
        loss: 6,
        repeat: 6,
        delay_ms: 40,
        long_delay_ms: 900,
    };
}

pub struct World {
    pub now: u64,
    pub rng: Rng,
    pub network: NetworkConditions,
    automatic: bool,
    namenodes: Vec<Namenode>,
    journalnodes: Vec<Journalnode>,
    events: BTreeMap<(u64, u64), Event>,
    next_event: u64,
    /// The last committed edit.
    pub committed: u64,
    pub violation: Option<String>,
    /// The number of times that a NameNode has become active.
    pub elections: u64,
    pub last_active: Option<usize>,
    pub lapses: u64,
    pub last_lapse: Option<StepDownReason>,
    pub handovers: u64,
    pub outcomes: Vec<(CommandId, Result<(), String>)>,
    pub ready: [Result<(), &'static str>; 2],
    pub healthy: [bool; 2],
    pub safe_mode: [SafeMode; 2],
    /// Whether a firewall makes each NameNode's ports look closed while it is running.
    pub rejects: [bool; 2],
    /// The number of times that a NameNode has resumed after its lease had lapsed.
    pub resumptions: u64,
    /// Whether each NameNode reports itself as impaired. Ignored if the NameNode has failed
    /// altogether.
    pub impaired: [bool; 2],
    /// The reason for the most recent failed election.
    pub last_failed_election: Option<String>,
    /// Whether each NameNode's driver is hung while its lease is still being renewed.
    pub stuck: [bool; 2],
    pub claims_fail: [bool; 2],
    /// Whether each NameNode's claims never finish.
    pub claims_hang: [bool; 2],
    /// Whether each NameNode's handovers never finish because the final edits are not committed.
    pub handovers_hang: [bool; 2],
    /// The extra delay on lease responses to each NameNode, in milliseconds.
    pub extra_reply_delay_ms: [u64; 2],
    next_command: u64,
}

impl World {
    pub fn new(seed: u64, automatic: bool) -> Self {
        let mut rng = Rng::new(seed);
        let mut clock = || Clock {
            offset: rng.below(1 << 40),
            rate: [950, 1000, 1050][rng.below(3) as usize],
        };
        let namenodes = (0..2)
            .map(|_| Namenode {
                clock: clock(),
                controller: None,
                driver: Driver::default(),
                process: 0,
                starts: 0,
                paused_until: 0,
                parked: VecDeque::new(),
                timer: u64::MAX,
            })
            .collect();
        let journalnodes = (0..3)
            .map(|jn| {
                let clock = clock();
                Journalnode {
                    grantor: Grantor::new(grantor_config(jn), clock.local(0)),
                    clock,
                    promised: 0,
                    promised_to: (0, 0, 0),
                    reachable: [true; 2],
                }
            })
            .collect();
        let mut world = Self {
            now: 0,
            rng,
            network: NetworkConditions::HEALTHY,
            automatic,
            namenodes,
            journalnodes,
            events: BTreeMap::new(),
            next_event: 0,
            committed: 0,
            violation: None,
            elections: 0,
            last_active: None,
            lapses: 0,
            last_lapse: None,
            handovers: 0,
            outcomes: Vec::new(),
            ready: [Ok(()); 2],
            healthy: [true; 2],
            safe_mode: [SafeMode::Off; 2],
            rejects: [false; 2],
            resumptions: 0,
            impaired: [false; 2],
            last_failed_election: None,
            stuck: [false; 2],
            claims_fail: [false; 2],
            claims_hang: [false; 2],
            handovers_hang: [false; 2],
            extra_reply_delay_ms: [0; 2],
            next_command: 0,
        };
        for nn in 0..2 {
            world.start(nn);
            let phase = world.rng.below(1_000) * MS;
            world.at(phase, Event::Probe { nn });
            world.at(MS, Event::Write { nn });
        }
        world
    }

    pub fn controller(&self, nn: usize) -> &Controller {
        self.namenodes[nn]
            .controller
            .as_ref()
            .expect("the NameNode is running")
    }

    pub fn local(&self, nn: usize) -> Tick {
        self.namenodes[nn].clock.local(self.now)
    }

    /// Returns the NameNodes that would serve calls right now.
    pub fn serving(&self) -> Vec<usize> {
        let serves = |nn: &usize| {
            let it = &self.namenodes[*nn];
            let Some(controller) = &it.controller else {
                return false;
            };
            // Try every epoch that the driver could pass to `may_serve`.
            let epochs = [it.driver.writes, controller.serving_epoch()];
            let now = it.clock.local(self.now);
            epochs
                .into_iter()
                .flatten()
                .any(|epoch| controller.may_serve(now, epoch))
        };
        (0..2).filter(serves).collect()
    }

    pub fn start(&mut self, nn: usize) {
        let it = &mut self.namenodes[nn];
        if it.controller.is_some() {
            return;
        }
        it.process += 1;
        it.starts += 1;
        it.driver = Driver::default();
        it.timer = u64::MAX;
        let mut config = controller_config(nn);
        config.starts = it.starts;
        config.automatic = self.automatic;
        let seed = self.rng.next_u64();
        let now = it.clock.local(self.now);
        it.controller = Some(Controller::new(config, seed, now));
        self.pump(nn);
    }

    pub fn crash(&mut self, nn: usize) {
        let it = &mut self.namenodes[nn];
        it.controller = None;
        it.driver = Driver::default();
        let parked = std::mem::take(&mut it.parked);
        it.paused_until = 0;
        // If a health check was deferred while the process was paused, reschedule it so that checks
        // resume after the next restart.
        if parked
            .iter()
            .any(|event| matches!(event, Event::Probe { .. }))
        {
            self.at(1000 * MS, Event::Probe { nn });
        }
    }

    /// Simulates replacing a NameNode's disk, which resets its start count.
    pub fn forget_starts(&mut self, nn: usize) {
        self.namenodes[nn].starts = 0;
    }

    pub fn is_up(&self, nn: usize) -> bool {
        self.namenodes[nn].controller.is_some()
    }

    pub fn pause(&mut self, nn: usize, ms: u64) {
        self.namenodes[nn].paused_until = self.now + ms * MS;
    }

    pub fn resume(&mut self, nn: usize) {
        self.namenodes[nn].paused_until = 0;
        while let Some(event) = self.namenodes[nn].parked.pop_front() {
            self.at(0, event);
        }
    }

    pub fn restart_journalnode(&mut self, jn: Jn) {
        let now = self.journalnodes[jn].clock.local(self.now);
        self.journalnodes[jn].grantor = Grantor::new(grantor_config(jn), now);
    }

    pub fn set_reachable(&mut self, nn: usize, jn: Jn, reachable: bool) {
        self.journalnodes[jn].reachable[nn] = reachable;
    }

    pub fn command(&mut self, nn: usize, command: Command) -> CommandId {
        self.next_command += 1;
        let id = CommandId(self.next_command);
        self.with(nn, |controller, now| {
            controller.handle_command(now, id, command)
        });
        id
    }

    pub fn outcome(&self, id: CommandId) -> Option<&Result<(), String>> {
        self.outcomes
            .iter()
            .find(|(it, _)| *it == id)
            .map(|(_, outcome)| outcome)
    }

    /// Sets whether a NameNode has loaded its namespace.
    pub fn set_loaded(&mut self, nn: usize, loaded: bool) {
        self.with(nn, |controller, now| controller.handle_ready(now, loaded));
    }

    /// Stops a NameNode gracefully, and returns how many milliseconds that took.
    pub fn stop(&mut self, nn: usize) -> u64 {
        let started = self.now;
        self.with(nn, Controller::handle_stop);
        assert!(self.run_until(15_000, |it| it.controller(nn).may_exit(it.local(nn))));
        self.crash(nn);
        (self.now - started) / MS
    }

    /// Sets the reason that a NameNode must not become active.
    pub fn set_barred(&mut self, nn: usize, reason: Option<&str>) {
        let reason = reason.map(String::from);
        self.with(nn, |controller, now| controller.handle_barred(now, reason));
    }

    /// Tells a NameNode that its edits are no longer being acknowledged by a majority.
    pub fn stall(&mut self, nn: usize) {
        self.with(nn, |controller, now| controller.handle_journal_stalled(now));
    }

    /// Returns whether a NameNode's driver has confirmed that it left the role.
    pub fn resigned(&self, nn: usize) -> bool {
        !self.namenodes[nn].driver.resigning
    }

    /// Simulates a NameNode's driver discovering a newer writer.
    pub fn fence(&mut self, nn: usize) {
        let driver = &mut self.namenodes[nn].driver;
        driver.claim = None;
        driver.writes = None;
        driver.resigning = false;
        self.with(nn, |controller, now| controller.handle_resigned(now));
    }

    fn at(&mut self, after: u64, event: Event) {
        self.next_event += 1;
        self.events
            .insert((self.now + after, self.next_event), event);
    }

    /// Sends a message under the current network conditions.
    fn send(&mut self, event: Event) {
        let extra_delay = match &event {
            Event::Reply { nn, .. } => self.extra_reply_delay_ms[*nn] * MS,
            _ => 0,
        };
        let network = self.network;
        let copies = 1 + u64::from(self.rng.chance(network.repeat, 100));
        for _ in 0..copies {
            if self.rng.chance(network.loss, 100) {
                continue;
            }
            let max_delay_ms = match self.rng.below(8) {
                0 => network.long_delay_ms,
                _ => network.delay_ms,
            };
            let delay = self.rng.below(max_delay_ms * 1000 + 1) * 1000;
            self.at(extra_delay + delay, event.clone());
        }
    }

    fn with(&mut self, nn: usize, action: impl FnOnce(&mut Controller, Tick)) {
        let it = &mut self.namenodes[nn];
        let now = it.clock.local(self.now);
        if let Some(controller) = &mut it.controller {
            action(controller, now);
        }
        self.pump(nn);
    }

    fn pump(&mut self, nn: usize) {
        loop {
            let it = &mut self.namenodes[nn];
            let Some(controller) = &mut it.controller else {
                return;
            };
            let process = it.process;
            let Some(output) = controller.poll_output() else {
                break;
            };
            match output {
                Output::Call { jn, id, request } => {
                    if self.journalnodes[jn].reachable[nn] {
                        self.send(Event::AtJournal {
                            nn,
                            process,
                            jn,
                            id,
                            request,
                        });
                    } else if self.rng.chance(50, 100) {
                        self.at(
                            MS,
                            Event::CallFailed {
                                nn,
                                process,
                                jn,
                                id,
                            },
                        );
                    }
                }
                Output::CallPeer { id, request, .. } => self.send(Event::AtPeer {
                    from: nn,
                    process,
                    id,
                    request,
                }),
                Output::StartClaim => {
                    it.driver.claims += 1;
                    let number = it.driver.claims;
                    it.driver.claim = Some(Claim::numbered(number));
                    let id = ClaimId {
                        nn,
                        process,
                        number,
                    };
                    if self.claims_hang[nn] {
                        continue;
                    }
                    for jn in 0..3 {
                        let query = Event::AskState { id, jn };
                        self.send(query);
                    }
                    self.at(3000 * MS, Event::ClaimTimeout { id });
                }
                Output::StepDown { reason } => {
                    self.lapses += 1;
                    self.last_lapse = Some(reason);
                    it.driver.claim = None;
                    it.driver.writes = None;
                    it.driver.resigning = true;
                    let after = self.rng.below(200) * MS;
                    self.at(after, Event::Resigned { nn, process });
                }
                Output::Handover { .. } => {
                    self.handovers += 1;
                    it.driver.resigning = true;
                    if self.handovers_hang[nn] {
                        continue;
                    }
                    let after = self.rng.below(200) * MS;
                    self.at(after, Event::Resigned { nn, process });
                }
                Output::ElectionFailed { reason } => self.last_failed_election = Some(reason),
                Output::SendNotice { .. } => unreachable!("this driver issues no notices"),
                Output::CheckPeer { .. } => {
                    if !self.is_up(1 - nn) || self.rejects[1 - nn] {
                        self.send(Event::PeerGone { nn, process });
                    }
                }
                Output::Resumed { .. } => self.resumptions += 1,
                Output::Follow { .. } => {}
                Output::CommandDone { command, outcome } => {
                    let outcome = outcome.map_err(|error| error.to_string());
                    self.outcomes.push((command, outcome));
                }
            }
        }
        let it = &mut self.namenodes[nn];
        let controller = it
            .controller
            .as_ref()
            .expect("the controller is still running");
        let due = it.clock.real(controller.poll_timeout());
        if due < it.timer {
            it.timer = due.max(self.now);
            let after = it.timer - self.now;
            self.at(after, Event::Timer { nn });
        }
    }

    /// Runs for `ms` milliseconds or until a violation occurs.
    pub fn run_for(&mut self, ms: u64) {
        let end = self.now + ms * MS;
        while self.violation.is_none() {
            let Some(entry) = self.events.first_entry() else {
                break;
            };
            let (at, _) = *entry.key();
            if at > end {
                break;
            }
            let event = entry.remove();
            self.now = at;
            self.step(event);
            self.check();
        }
        if self.violation.is_none() {
            self.now = end;
            self.check();
        }
    }

    /// Runs until `condition` is true, for at most `ms` milliseconds. Returns whether it became
    /// true.
    pub fn run_until(&mut self, ms: u64, condition: impl Fn(&Self) -> bool) -> bool {
        for _ in 0..ms {
            if condition(self) {
                return true;
            }
            self.run_for(1);
        }
        condition(self)
    }

    fn check(&mut self) {
        let serving = self.serving();
        if serving.len() > 1 {
            self.violation = Some(format!(
                "{} ms: both NameNodes can serve: {}; {}",
                self.now / MS,
                self.controller(0).state_line(self.local(0)),
                self.controller(1).state_line(self.local(1)),
            ));
        }
        for nn in serving {
            let applied = self.namenodes[nn].driver.applied;
            if applied != self.committed {
                self.violation = Some(format!(
                    "{} ms: {} would serve edit {applied}, but {} is committed",
                    self.now / MS,
                    names()[nn],
                    self.committed
                ));
            }
        }
    }

    fn step(&mut self, event: Event) {
        if let Some((nn, process)) = event.owner() {
            let it = &mut self.namenodes[nn];
            if process.is_some_and(|process| process != it.process) {
                return;
            }
            if it.paused_until > self.now {
                if it.parked.is_empty() {
                    let wake = it.paused_until - self.now;
                    it.parked.push_back(event);
                    self.at(wake, Event::Start { nn });
                } else {
                    it.parked.push_back(event);
                }
                return;
            }
        }
        match event {
            Event::Start { nn } => self.resume(nn),
            Event::Timer { nn } => {
                let it = &mut self.namenodes[nn];
                it.timer = u64::MAX;
                let Some(controller) = &mut it.controller else {
                    return;
                };
                let now = it.clock.local(self.now);
                if controller.poll_timeout() <= now {
                    controller.handle_timeout(now);
                    assert!(
                        controller.poll_timeout() > now,
                        "the timer is spinning: {}",
                        controller.state_line(now)
                    );
                }
                self.pump(nn);
            }
            Event::AtJournal {
                nn,
                process,
                jn,
                id,
                request,
            } => {
                let it = &mut self.journalnodes[jn];
                if !it.reachable[nn] {
                    return;
                }
                let voter = Voter {
                    namespace_id: Some(0),
                    votes: true,
                    promised: Epoch(it.promised),
                };
                let now = it.clock.local(self.now);
                let outcome = it
                    .grantor
                    .handle_request(now, &principal(nn), &request, voter);
                self.send(Event::Reply {
                    nn,
                    process,
                    jn,
                    id,
                    outcome,
                });
            }
            Event::Reply {
                nn,
                jn,
                id,
                outcome,
                ..
            } => self.with(nn, |it, now| it.handle_reply(now, jn, id, outcome)),
            Event::CallFailed { nn, jn, id, .. } => {
                self.with(nn, |it, now| {
                    it.handle_call_failed(now, jn, id, "unreachable")
                });
            }
            Event::Resigned { nn, .. } => {
                let driver = &mut self.namenodes[nn].driver;
                driver.writes = None;
                if std::mem::take(&mut driver.resigning) {
                    self.with(nn, |it, now| it.handle_resigned(now));
                }
            }
            Event::AtPeer {
                from,
                process,
                id,
                request,
            } => self.at_peer(from, process, id, request),
            Event::FromPeer {
                nn, id, outcome, ..
            } => {
                let peer = names()[1 - nn];
                self.with(nn, |it, now| it.handle_peer_reply(now, peer, id, outcome));
            }
            Event::PeerGone { nn, .. } => {
                self.with(nn, |it, now| it.handle_peer_gone(now, names()[1 - nn]));
            }
            Event::Probe { nn } => {
                let condition = match (self.healthy[nn], self.impaired[nn]) {
                    (true, false) => Condition::Healthy,
                    (true, true) => Condition::Impaired("the audit log is stuck".into()),
                    (false, _) => Condition::Failed("disk full".into()),
                };
                if !self.stuck[nn] {
                    let safe_mode = self.safe_mode[nn];
                    self.with(nn, |it, now| it.handle_safe_mode(now, safe_mode));
                    self.with(nn, |it, now| it.handle_health(now, condition));
                }
                self.at(1000 * MS, Event::Probe { nn });
            }
            Event::Write { nn } => {
                self.write(nn);
                let after = (20 + self.rng.below(200)) * MS;
                self.at(after, Event::Write { nn });
            }
            claim => self.claim_step(claim),
        }
    }

    fn at_peer(&mut self, from: usize, process: u64, id: CallTag, request: ha::Request) {
        let nn = 1 - from;
        let it = &mut self.namenodes[nn];
        let now = it.clock.local(self.now);
        let Some(controller) = &mut it.controller else {
            return;
        };
        let outcome = match request {
            ha::Request::GetHealth => Ok(ha::Response::Health {
                health: ha::Health {
                    state: controller.state(),
                    healthy: controller.is_healthy() && !self.impaired[nn],
                    reason: controller.health_reason().into(),
                    ready: self.ready[nn].is_ok() && self.safe_mode[nn] == SafeMode::Off,
                    not_ready: self.ready[nn].err().unwrap_or_default().into(),
                    ..ha::Health::default()
                },
            }),
            ha::Request::Stand { from } => controller
                .handle_stand(now, &from)
                .map(|()| ha::Response::Done),
            ha::Request::Yield { .. } => unreachable!("controllers never send Yield"),
        };
        self.pump(nn);
        self.send(Event::FromPeer {
            nn: from,
            process,
            id,
            outcome,
        });
    }

    /// Attempts one write from a NameNode that believes it is the writer. The write commits if a
    /// majority has promised exactly that NameNode's epoch.
    fn write(&mut self, nn: usize) {
        let driver = &mut self.namenodes[nn].driver;
        let Some(epoch) = driver.writes else { return };
        let accepts = |it: &&Journalnode| it.reachable[nn] && it.promised == epoch.0;
        if self.journalnodes.iter().filter(accepts).count() >= 2 {
            self.committed += 1;
            driver.applied = self.committed;
        }
    }

    pub fn states(&self) -> [Option<HaState>; 2] {
        [0, 1].map(|nn| {
            self.namenodes[nn]
                .controller
                .as_ref()
                .map(Controller::state)
        })
    }
}

pub fn grantor_config(jn: Jn) -> GrantorConfig {
    GrantorConfig {
        name: format!("jn{jn}"),
        ttl_ms: TTL,
    }
}
