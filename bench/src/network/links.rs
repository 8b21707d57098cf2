//! Compares a QUIC stream with a TCP connection over the same emulated link.

use crate::hosts::{Host, Hosts, Process, finish};
use crate::quic::{Ends, send_for, with_pair};
use crate::report::{BenchmarkResult, Better, Row, Run};
use crate::settings::Settings;
use anyhow::{Context, Result};
use hadal_quic::TransportOptions;
use hadal_shard::udp;
use nix::sys::socket::{setsockopt, sockopt};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

const CABLE_SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/network/cable.c");
/// The receiving and sending hosts, and their addresses on the emulated link.
const ENDS: [(Host, Ipv4Addr); 2] = [
    (Host::FIRST, Ipv4Addr::new(10, 98, 0, 1)),
    (Host::CLIENT, Ipv4Addr::new(10, 98, 0, 2)),
];

struct Link {
    round_trip_us: u32,
    /// Frames lost per million, in each direction.
    loss_ppm: u32,
    /// The latency difference between the two paths of a bonded link.
    skew_us: u32,
}

const fn link(round_trip_us: u32, loss_ppm: u32, skew_us: u32) -> Link {
    Link {
        round_trip_us,
        loss_ppm,
        skew_us,
    }
}

const LINKS: [Link; 7] = [
    link(200, 0, 0),
    link(200, 1_000, 0),
    link(200, 20_000, 0),
    link(200, 0, 100),
    link(20_000, 0, 0),
    link(20_000, 1_000, 0),
    link(20_000, 0, 100),
];

pub(super) fn run(settings: &Settings, dir: &Path) -> Result<BenchmarkResult> {
    let cable = dir.join("cable");
    finish(
        Command::new("cc")
            .args(["-O2", CABLE_SOURCE, "-o"])
            .arg(&cable),
    )?;
    let hosts = Hosts::create(1500)?;
    let mut rows = Vec::new();
    for link in &LINKS {
        let _cable = connect_hosts(&hosts, &cable, link)?;
        let load = format!(
            "round trip {} ms, {} % loss, {} us skew",
            f64::from(link.round_trip_us) / 1e3,
            f64::from(link.loss_ppm) / 1e4,
            link.skew_us
        );
        type Transfer = fn(&Hosts, Duration, Arc<AtomicU64>) -> Result<()>;
        for (name, transfer) in [("QUIC", quic as Transfer), ("TCP", tcp)] {
            let runs = sample(settings, |time, received| transfer(&hosts, time, received))?;
            rows.push(Row::new(name, &load, ("MB/s", Better::Higher), "", &runs)?);
        }
    }
    Ok(BenchmarkResult {
        name: "network: links".into(),
        notes: vec![
            "MTU 1500; one stream; both use CUBIC; only QUIC is encrypted; skew reorders packets as a bonded link does".into(),
            "the link is emulated by a process without offloads, so the fastest rows are CPU-bound".into(),
        ],
        rows,
    })
}

/// Connects the two hosts with an emulated link, which lasts as long as the returned process.
fn connect_hosts(hosts: &Hosts, cable: &Path, link: &Link) -> Result<Process> {
    let taps = ["cable0", "cable1"];
    let numbers = [link.round_trip_us / 2, link.loss_ppm, link.skew_us].map(|it| it.to_string());
    let mut command = hosts.command(Host::SWITCH, cable);
    command.args(taps).args(numbers).stdout(Stdio::piped());
    let mut process = Process::start(&mut command, &cable.with_extension("log"))?;
    let mut lines =
        BufReader::new(process.0.stdout.take().context("stdout should be piped")?).lines();
    lines
        .next()
        .context("cannot create tap devices: does /dev/net/tun exist?")??;
    for (tap, (host, address)) in taps.into_iter().zip(ENDS) {
        let ip = |on, line: String| finish(hosts.command(on, "ip").args(line.split(' ')));
        ip(
            Host::SWITCH,
            format!("link set {tap} netns {}", host.namespace()),
        )?;
        ip(host, format!("address add {address}/24 dev {tap}"))?;
        ip(host, format!("link set {tap} up txqueuelen 10000"))?;
    }
    Ok(process)
}

/// Samples the receive rate during one long transfer. The first interval is a warm-up.
fn sample(
    settings: &Settings,
    transfer: impl FnOnce(Duration, Arc<AtomicU64>) -> Result<()>,
) -> Result<Vec<Run>> {
    let (received, intervals) = (Arc::new(AtomicU64::new(0)), settings.runs as u32 + 1);
    thread::scope(|scope| {
        let watcher = scope.spawn(|| {
            let interval = |_| {
                thread::sleep(settings.time);
                let value =
                    received.swap(0, Ordering::Relaxed) as f64 / 1e6 / settings.time.as_secs_f64();
                Run::new(value)
            };
            (0..intervals)
                .map(interval)
                .collect::<Vec<_>>()
                .split_off(1)
        });
        transfer(settings.time * intervals, Arc::clone(&received))?;
        Ok(watcher.join().expect("the watcher should not panic"))
    })
}

fn quic(hosts: &Hosts, time: Duration, received: Arc<AtomicU64>) -> Result<()> {
    let bind = |(host, address): (Host, Ipv4Addr)| {
        anyhow::Ok(
            hosts
                .within(host, || udp::bind((address, 0).into(), udp::BUFFER_BYTES))??
                .socket,
        )
    };
    let ends = Ends {
        server: bind(ENDS[0])?,
        client: bind(ENDS[1])?,
        options: TransportOptions::default(),
        received,
    };
    // There is no need to wait for data that is still buffered at the end.
    with_pair(
        ends,
        |conn| async move { send_for(&conn, time).await.map(drop) },
    )
}

fn tcp(hosts: &Hosts, time: Duration, received: Arc<AtomicU64>) -> Result<()> {
    let listener = hosts.within(ENDS[0].0, || TcpListener::bind((ENDS[0].1, 0)))??;
    let address = listener.local_addr()?;
    let sender = hosts.within(ENDS[1].0, || TcpStream::connect(address))??;
    setsockopt(&sender, sockopt::TcpCongestion, &"cubic".into())?;
    let (receiver, _) = listener.accept()?;
    thread::scope(|scope| {
        // Both threads exit with an error when the sockets are shut down.
        scope.spawn(|| while (&sender).write_all(&[7; 1 << 16]).is_ok() {});
        scope.spawn(|| {
            let mut buffer = vec![0; 1 << 18];
            while let Ok(bytes @ 1..) = (&receiver).read(&mut buffer) {
                received.fetch_add(bytes as u64, Ordering::Relaxed);
            }
        });
        thread::sleep(time);
        io::Result::and(
            sender.shutdown(Shutdown::Both),
            receiver.shutdown(Shutdown::Both),
        )
    })?;
    Ok(())
}
