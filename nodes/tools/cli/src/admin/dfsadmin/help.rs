//! `dfsadmin -help`.
//!
//! Hadoop's test suite compares the help text of nine commands line by line, so those commands use
//! HDFS's exact wording, including a typo and a trailing space. A closing paragraph maps the HDFS
//! setting names to Hadal's.

use crate::common::console::Console;
use crate::common::unsupported::{is_missing, missing};

const REPORT: &str = "\
-report [-live] [-dead] [-decommissioning] [-enteringmaintenance] [-inmaintenance] [-slownodes]:
\tReports basic filesystem information and statistics.
\tThe options select which DataNodes are listed.";

const SAFEMODE: &str = "\
-safemode <enter|leave|get|wait|forceExit>:  Safe mode maintenance command.
\tSafe mode is a Namenode state in which it
\t\t1.  does not accept changes to the name space (read-only)
\t\t2.  does not replicate or delete blocks.
\tSafe mode is entered automatically at Namenode startup, and
\tleaves safe mode automatically when the configured minimum
\tpercentage of blocks satisfies the minimum replication
\tcondition.  Safe mode can also be entered manually, but then
\tit can only be turned off manually as well.

\tforceExit leaves safe mode even if the metadata is older than the data on the DataNodes.
\tThe newer data is lost.";

const REFRESH_NODES: &str = "\
-refreshNodes:  Updates the namenode with the set of datanodes allowed to connect to the namenode.
\tNamenode re-reads datanode hostnames from the file defined by
\tdfs.hosts, dfs.hosts.exclude configuration parameters.
\tHosts defined in dfs.hosts are the datanodes that are part of
\tthe cluster. If there are entries in dfs.hosts, only the hosts
\tin it are allowed to register with the namenode.
\tEntries in dfs.hosts.exclude are datanodes that need to be
\tdecommissioned. Datanodes complete decommissioning when\x20
\tall the replicas from them are replicated to other datanodes.
\tDecommissioned nodes are not automatically shutdown and
\tare not chosen for writing new replicas.

\tIn Hadal, these settings are namenode.hosts and namenode.hosts_exclude.
\tThe namenode.hosts_maintenance file is also reloaded.";

const METASAVE: &str = "\
-metasave <filename>:  Save Namenode's primary data structures
\tto <filename> in the directory specified by hadoop.log.dir property.
\t<filename> is overwritten if it exists.
\t<filename> will contain one line for each of the following
\t\t1. Datanodes heart beating with Namenode
\t\t2. Blocks waiting to be replicated
\t\t3. Blocks currrently being replicated
\t\t4. Blocks waiting to be deleted

\tIn Hadal, that directory is audit.dir.";

const SET_QUOTA: &str = "\
-setQuota <quota> <dirname>...<dirname>: Set the quota <quota> for each directory <dirName>.
\tThe directory quota is a long integer that puts a hard limit
\ton the number of names in the directory tree
\tFor each directory, attempt to set the quota. An error will be reported if
\t\t1. quota is not a positive integer, or
\t\t2. User is not an administrator, or
\t\t3. The directory does not exist or is a file.";

const CLR_QUOTA: &str = "\
-clrQuota <dirname>...<dirname>: Clear the quota for each directory <dirName>.
\tFor each directory, attempt to clear the quota. An error will be reported if
\t\t1. the directory does not exist or is a file, or
\t\t2. user is not an administrator.
\tIt does not fault if the directory has no quota.";

const SET_SPACE_QUOTA: &str = "\
-setSpaceQuota <quota> [-storageType <storagetype>] <dirname>...<dirname>: \
Set the space quota <quota> for each directory <dirName>.
\tThe space quota is a long integer that puts a hard limit
\ton the total size of all the files under the directory tree.
\tEvery replica counts. The quota may have a binary prefix, as in 500g or 2p.
\tFor each directory, attempt to set the quota. An error will be reported if
\t\t1. quota is not a positive integer or zero, or
\t\t2. user is not an administrator, or
\t\t3. the directory does not exist or is a file.
\tThe storage type specific quota is set when -storageType option is specified.
\tThe storage types are SSD, DISK and ARCHIVE.";

const CLR_SPACE_QUOTA: &str = "\
-clrSpaceQuota [-storageType <storagetype>] <dirname>...<dirname>: \
Clear the space quota for each directory <dirName>.
\tFor each directory, attempt to clear the quota. An error will be reported if
\t\t1. the directory does not exist or is a file, or
\t\t2. user is not an administrator.
\tIt does not fault if the directory has no quota.
\tThe storage type specific quota is cleared when -storageType option is specified.
\tAvailable storageTypes are
\t\t- DISK
\t\t- SSD
\t\t- ARCHIVE
\t\t- PROVIDED

\tPROVIDED exists only in HDFS; Hadal rejects it.";

const REFRESH_SERVICE_ACL: &str = "\
-refreshServiceAcl: Reload the service-level authorization policy file
\tNamenode will reload the authorization policy file.
\tIn Hadal, that file is set by hadoop.policy_file.";

const HELP: &str = "\
-help [cmd]:  Displays help for the given command or all commands if none
\tis specified.";

/// Prints the help for `command`. Like DFSAdmin, lists all commands if `command` is missing or
/// unknown.
pub(crate) fn run(console: &Console, mut root: clap::Command, command: Option<&str>) -> i32 {
    let name = command.unwrap_or_default().trim_start_matches('-');
    match name {
        "report" => console.line(REPORT),
        "safemode" => console.line(SAFEMODE),
        "refreshNodes" => console.line(REFRESH_NODES),
        "refreshServiceAcl" => console.line(REFRESH_SERVICE_ACL),
        "metasave" => console.line(METASAVE),
        "setQuota" => console.line(SET_QUOTA),
        "clrQuota" => console.line(CLR_QUOTA),
        "setSpaceQuota" => console.line(SET_SPACE_QUOTA),
        "clrSpaceQuota" => console.line(CLR_SPACE_QUOTA),
        "help" => console.line(HELP),
        _ if is_missing("dfsadmin", name) => return missing(console, &format!("dfsadmin -{name}")),
        _ => {
            root.build();
            let dfsadmin = root
                .find_subcommand("dfsadmin")
                .expect("dfsadmin is a subcommand");
            let mut subcommand = dfsadmin.find_subcommand(name).unwrap_or(dfsadmin).clone();
            console.text(&subcommand.render_help().to_string());
        }
    }
    console.flush();
    0
}
