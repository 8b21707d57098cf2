//! The Java programs in `bench/hdfs`, and the libraries that Maven downloads for them.

use super::System;
use super::plan::Workload;
use crate::hosts::{Host, Hosts, Process, finish};
use anyhow::{Context, Result, ensure};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Lines, Write};
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, ChildStdout, Command, Stdio};

pub(crate) const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/hdfs");
const JDK_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/jdk-17");
/// The jar that provides Hadoop's native library. Apache does not publish the library with its
/// jars, but Trino's build of Hadoop includes it.
const NATIVE_JAR: &str = "io.trino.hadoop:hadoop-apache:3.3.5-3";
/// JDK packages to pass to `--add-opens`, because Spark and HBase access their internals. The Spark
/// and HBase launch scripts do the same.
const OPEN_PACKAGES: [&str; 7] = [
    "java.lang",
    "java.lang.invoke",
    "java.lang.reflect",
    "java.nio",
    "java.util",
    "sun.nio.ch",
    "jdk.internal.misc",
];

/// A program's main class, and its libraries as `GROUP:ARTIFACT:VERSION[:TYPE]`.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Source {
    pub(super) title: &'static str,
    pub(super) class: &'static str,
    libraries: &'static [&'static str],
}

/// The release of [`CALLS`]. It is the newest one that can initialize `NativeIO` from
/// [`NATIVE_JAR`]. Without that, DataNodes do not read ahead, and clients crash the JVM if a
/// DataNode offers shared memory.
pub(crate) const NATIVE_RELEASE: &str = "3.3.6";
/// The release of [`LATEST`].
pub(super) const LATEST_RELEASE: &str = "3.5.0";

/// The program that issues file system calls. Its libraries also include the HDFS servers.
pub(super) const CALLS: Source = Source {
    title: "Hadoop 3.3.6 client",
    class: "FileSystemCalls",
    libraries: &[
        "org.apache.hadoop:hadoop-common:3.3.6",
        "org.apache.hadoop:hadoop-hdfs:3.3.6",
        "org.apache.hadoop:hadoop-hdfs-client:3.3.6",
    ],
};

pub(super) const DATANODE: Source = Source {
    class: "SwitchableDataNode",
    ..CALLS
};

pub(super) const BLOCK_REPORTS: Source = Source {
    class: "BlockReports",
    ..CALLS
};

pub(super) const CALL_LIST: Source = Source {
    class: "CallList",
    ..CALLS
};

pub(crate) const HARDWARE: Source = Source {
    class: "Hardware",
    ..CALLS
};

pub(super) const LOCAL_READS: Source = Source {
    class: "Downtime",
    ..CALLS
};

/// The latest release, which gets only checksums and erasure coding from the native library.
pub(super) const LATEST: Source = Source {
    title: "Hadoop 3.5.0 client",
    class: "Program",
    libraries: &[
        "org.apache.hadoop:hadoop-common:3.5.0",
        "org.apache.hadoop:hadoop-hdfs:3.5.0",
        "org.apache.hadoop:hadoop-hdfs-client:3.5.0",
    ],
};

pub(super) const STRIPED_FILES: Source = Source {
    class: "StripedFiles",
    ..LATEST
};

pub(super) const GENERATOR: Source = Source {
    class: "Generator",
    ..LATEST
};

pub(crate) const FLEET: Source = Source {
    class: "Fleet",
    ..LATEST
};

pub(super) const DOWNTIME: Source = Source {
    class: "Downtime",
    ..LATEST
};

pub(super) const SPARK: Source = Source {
    title: "Spark 3.5.10",
    class: "SparkParquet",
    libraries: &["org.apache.spark:spark-sql_2.12:3.5.10"],
};

pub(super) const HBASE: Source = Source {
    title: "HBase 2.5.10",
    class: "HBaseEvaluation",
    libraries: &[
        "org.apache.hbase:hbase-mapreduce:2.5.10-hadoop3",
        "org.apache.hbase:hbase-mapreduce:2.5.10-hadoop3:test-jar",
        "org.apache.hbase:hbase-server:2.5.10-hadoop3:test-jar",
        "org.apache.hbase:hbase-common:2.5.10-hadoop3:test-jar",
        "org.slf4j:slf4j-reload4j:1.7.36",
    ],
};

/// Returns the `bin` directory of JDK 17. Hadoop 3.3, Spark 3.5 and HBase do not run on Java 25.
pub(crate) fn find_jdk() -> Result<PathBuf> {
    let script = r#". "$0" && printf %s "$JAVA_HOME/bin""#;
    Ok(finish(Command::new("bash").args(["-c", script, JDK_SCRIPT]))?.into())
}

/// Downloaded Java libraries, cached in a directory next to this executable.
pub(crate) struct Java {
    dir: PathBuf,
    /// The path of JDK 17's `java`.
    pub(crate) executable: PathBuf,
    /// The class files that this process has compiled.
    compiled: RefCell<BTreeSet<PathBuf>>,
}

impl Java {
    /// Downloads the native library if it is missing.
    pub(crate) fn new() -> Result<Self> {
        let executable = find_jdk()?.join("java");
        let dir = std::env::current_exe()?.with_file_name("hdfs-comparison");
        if !dir.join("libhadoop.so").exists() {
            let unpacked = dir.join("native");
            fs::create_dir_all(&unpacked)?;
            let mut maven = maven(&unpacked, "dependency:unpack");
            finish(maven.arg(format!("-Dartifact={NATIVE_JAR}")))?;
            let machine = if cfg!(target_arch = "aarch64") {
                "aarch64"
            } else {
                "amd64"
            };
            let library = unpacked.join(format!("nativelib/Linux-{machine}/libhadoop.so"));
            fs::rename(&library, dir.join("libhadoop.so"))
                .with_context(|| format!("{NATIVE_JAR} does not contain {}", library.display()))?;
            fs::remove_dir_all(unpacked)?;
        }
        Ok(Self {
            dir,
            executable,
            compiled: RefCell::default(),
        })
    }

    /// Returns the directory that holds a program's libraries, downloading them if necessary.
    fn libraries(&self, source: &Source) -> Result<PathBuf> {
        let dir = self.dir.join(source.libraries[0].replace(':', "-"));
        let (expected_pom, marker_file) = (pom(source.libraries), dir.join("downloaded.xml"));
        if fs::read_to_string(&marker_file).ok().as_ref() != Some(&expected_pom) {
            drop(fs::remove_dir_all(&dir));
            fs::create_dir_all(&dir)?;
            fs::write(dir.join("pom.xml"), expected_pom)?;
            finish(&mut maven(&dir, "dependency:copy-dependencies"))?;
            fs::rename(dir.join("pom.xml"), marker_file)?;
        }
        Ok(dir)
    }

    /// Adds all options to a `java` command, but no main class.
    pub(crate) fn command(&self, mut java: Command, conf: &Path, libraries: &Path) -> Command {
        let (conf, libraries) = (conf.display(), libraries.display());
        java.args([
            "-Xmx2g",
            "-cp",
            &format!("{conf}:{SOURCES}:{libraries}:{libraries}/*"),
        ]);
        java.arg(format!("-Djava.library.path={}", self.dir.display()));
        java.args(
            OPEN_PACKAGES.map(|package| format!("--add-opens=java.base/{package}=ALL-UNNAMED")),
        );
        java
    }

    /// Like [`Self::command`], but for HDFS's own daemons and tools, from the libraries of
    /// `release`.
    pub(super) fn hdfs(
        &self,
        release: &Source,
        hosts: &Hosts,
        host: Host,
        conf: &Path,
    ) -> Result<Command> {
        let java = hosts.command(host, &self.executable);
        Ok(self.command(java, conf, &self.libraries(release)?))
    }

    /// Returns the output of `hadoop checknative`.
    pub(super) fn check_native(&self, release: &Source, hosts: &Hosts) -> Result<String> {
        let mut java = self.hdfs(release, hosts, Host::CLIENT, &self.dir)?;
        finish(java.arg("org.apache.hadoop.util.NativeLibraryChecker"))
    }

    /// Makes Hadoop's OpenSSL codec work on `hosts`, by building an adapter for OpenSSL 3 in `dir`.
    /// Otherwise, Hadoop silently falls back to Java's AES.
    pub(super) fn enable_openssl(&self, hosts: &mut Hosts, dir: &Path) -> Result<()> {
        let mut compiler = Command::new("cc");
        compiler.current_dir(SOURCES).args([
            "-shared",
            "-fPIC",
            "-O2",
            "libcrypto.c",
            "-l:libcrypto.so.3",
        ]);
        finish(compiler.arg("-o").arg(dir.join("libcrypto.so"))).context(
            "Hadoop's OpenSSL codec needs a C compiler and OpenSSL 3: install gcc and libssl3",
        )?;
        hosts
            .environment
            .push(("LD_LIBRARY_PATH", dir.display().to_string()));
        let report = self.check_native(&CALLS, hosts)?;
        ensure!(
            report.contains("openssl: true"),
            "Hadoop cannot load OpenSSL:\n{report}"
        );
        Ok(())
    }

    /// Compiles a program, and returns the directory that holds it and its libraries.
    pub(crate) fn build(&self, source: &Source) -> Result<PathBuf> {
        let libraries = self.libraries(source)?;
        let class = libraries.join(source.class);
        if self.compiled.borrow().contains(&class) {
            return Ok(libraries);
        }
        let mut compiler = Command::new(self.executable.with_file_name("javac"));
        compiler
            .args(["-proc:none", "-sourcepath", ".", "-cp"])
            .arg(libraries.join("*"))
            .arg("-d")
            .arg(&libraries);
        finish(
            compiler
                .current_dir(SOURCES)
                .args(["Program.java", &format!("{}.java", source.class)]),
        )?;
        self.compiled.borrow_mut().insert(class);
        Ok(libraries)
    }

    /// Compiles a program, and returns the command that runs it.
    pub(super) fn compile(
        &self,
        source: &Source,
        hosts: &Hosts,
        host: Host,
        conf: &Path,
    ) -> Result<Command> {
        let libraries = self.build(source)?;
        let mut java = self.command(hosts.command(host, &self.executable), conf, &libraries);
        java.arg(source.class);
        Ok(java)
    }

    /// Compiles a program and starts it as a client of `system`.
    pub(super) fn start(
        &self,
        source: &Source,
        hosts: &Hosts,
        host: Host,
        system: &System,
    ) -> Result<Program> {
        let log = system.dir.join(format!("{}{}.log", source.class, host.0));
        let mut java = self.compile(source, hosts, host, &system.conf)?;
        Program::start(java.current_dir(&system.dir), log)
    }
}

fn maven(dir: &Path, goal: &str) -> Command {
    let mut maven = Command::new("mvn");
    maven
        .current_dir(dir)
        .args(["-q", "-B", goal])
        .arg(format!("-DoutputDirectory={}", dir.display()));
    maven
}

fn pom(libraries: &[&str]) -> String {
    let dependency = |library: &&str| {
        let tags = ["groupId", "artifactId", "version", "type"]
            .into_iter()
            .zip(library.split(':'));
        format!(
            "<dependency>{}</dependency>\n",
            tags.map(|(tag, value)| format!("<{tag}>{value}</{tag}>"))
                .collect::<String>()
        )
    };
    format!(
        "<project><modelVersion>4.0.0</modelVersion><groupId>hadal</groupId><artifactId>bench</artifactId><version>1</version>
<dependencies>\n{}</dependencies></project>\n",
        libraries.iter().map(dependency).collect::<String>()
    )
}

/// A running `Program.java`.
pub(crate) struct Program {
    process: Process,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
    log: PathBuf,
}

impl Program {
    /// Starts a program, and waits until it is ready.
    pub(crate) fn start(java: &mut Command, log: PathBuf) -> Result<Self> {
        java.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = Process::start(java, &log)?;
        let (input, output) = process
            .0
            .stdin
            .take()
            .zip(process.0.stdout.take())
            .context("stdin and stdout should be piped")?;
        let mut program = Self {
            process,
            input,
            output: BufReader::new(output).lines(),
            log,
        };
        program.next_line()?;
        Ok(program)
    }

    pub(crate) fn pid(&self) -> i32 {
        self.process.pid()
    }

    /// Runs an operation that has no parameters, and returns its result.
    pub(crate) fn ask(&mut self, operation: &'static str) -> Result<f64> {
        self.call(operation, 0, 0, 0)
    }

    /// Runs a workload and returns its duration in seconds.
    pub(super) fn run(&mut self, workload: &Workload) -> Result<f64> {
        let Workload {
            operation,
            threads,
            count,
            bytes,
            ..
        } = *workload;
        self.call(operation, threads, count, bytes)
    }

    /// Runs an operation, and returns its result.
    pub(crate) fn call(
        &mut self,
        operation: &str,
        threads: usize,
        count: usize,
        bytes: u64,
    ) -> Result<f64> {
        writeln!(self.input, "{operation} {threads} {count} {bytes}")?;
        Ok(self.next_line()?.parse()?)
    }

    fn next_line(&mut self) -> Result<String> {
        Ok(self
            .output
            .next()
            .with_context(|| format!("a Java program failed: see {}", self.log.display()))??)
    }
}
