//! `hadal export`, which turns a cluster into directories on which Apache HDFS starts.

mod check;
mod checksums;
mod finalize;
mod machine;
mod steps;

use crate::common::console::Console;
use crate::common::global::Global;
use crate::common::step::StepArgs;
use anyhow::Result;
use clap::Subcommand;
use hadal_migration::export::Release;
use machine::Machine;
use std::path::{PathBuf, absolute};

/// The steps of an export, in order.
#[derive(Subcommand, Debug)]
pub(crate) enum Export {
    /// Report every obstacle, and the space that this host needs. Hadal can keep running
    Check {
        /// Also check the namespace of this host's NameNode, which takes as much memory as the
        /// NameNode itself
        #[arg(long)]
        id: Option<String>,
        /// The version of HDFS that will run, from 2.7 to 3.5 [default: the imported version, or
        /// else the newest]
        #[arg(long, value_name = "VERSION")]
        hadoop: Option<Release>,
    },
    /// Compute HDFS's checksums on this host while Hadal is running, to shorten the downtime. Repeating
    /// this reads only what is new
    Checksums(checksums::ChecksumsArgs),
    /// Write the plan and HDFS's image, on one NameNode per nameservice. The NameNodes must be
    /// stopped, and the JournalNodes must be up
    Prepare {
        /// Where to write the files, which the other hosts need
        dir: PathBuf,
        /// Node ID (optional if the configuration has only one NameNode)
        #[arg(long)]
        id: Option<String>,
        /// The version of HDFS that will run, from 2.7 to 3.5 [default: the imported version, or
        /// else the newest]
        #[arg(long, value_name = "VERSION")]
        hadoop: Option<Release>,
        #[command(flatten)]
        step: StepArgs,
    },
    /// Fence Hadal on this host, and write HDFS's directories and site files. A development cluster
    /// needs only this step
    Host {
        /// The directory with the files from `prepare`. A development cluster is exported into it
        dir: PathBuf,
        /// The version of HDFS that will run, for a development cluster
        #[arg(long, value_name = "VERSION")]
        hadoop: Option<Release>,
        #[command(flatten)]
        step: StepArgs,
    },
    /// Return this host to Hadal, without the changes that HDFS has made
    Undo(StepArgs),
    /// Give up the option of returning to Hadal, and delete its data on this host
    Finalize(Box<finalize::FinalizeArgs>),
}

pub(crate) fn run(global: &Global, console: &Console, command: Export) -> Result<i32> {
    let machine = |id| Machine::load_for_change(global, id);
    let output_dir = |dir: PathBuf| {
        store_hdfs::privilege::check_dir(&dir)?;
        anyhow::Ok(absolute(dir)?)
    };
    let result = match command {
        Export::Check { id, hadoop } => check::run(console, &Machine::load(global, id)?, hadoop),
        Export::Checksums(args) => Ok(args
            .report(console)
            .run(|it| checksums::run(it, &machine(None)?, &args))),
        Export::Prepare {
            dir,
            id,
            hadoop,
            step,
        } => Ok(step.report(console).run(|it| {
            let dir = output_dir(dir)?;
            steps::prepare(it, &machine(id)?, &dir, hadoop)
        })),
        Export::Host { dir, hadoop, step } => Ok(step.report(console).run(|it| {
            let dir = output_dir(dir)?;
            steps::export(it, &machine(None)?, &dir, hadoop)
        })),
        Export::Undo(step) => Ok(step
            .report(console)
            .run(|it| steps::undo(it, &machine(None)?))),
        Export::Finalize(args) => Ok(args
            .step
            .report(console)
            .run(|it| finalize::run(it, &machine(None)?, &args))),
    };
    console.flush();
    result
}
